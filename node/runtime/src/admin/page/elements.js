// Finds, makes and guards the elements of the page. The server joins the scripts of this folder
// into one, so they share their names.

/** @param {string} id */
const at = id => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} id */
const field = id => /** @type {HTMLInputElement} */ (at(id));

/**
 * Appends an element. Its text is never parsed as HTML.
 * @param {Element} parent
 * @param {string} name
 * @param {Record<string, string | number>} attributes
 */
function make(parent, name, attributes = {}, text = '') {
  const made = /** @type {HTMLElement} */ (document.createElementNS(parent.namespaceURI, name));
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, `${value}`);
  made.textContent = text;
  return parent.appendChild(made);
}

/**
 * Leaves an equal text alone, because screen readers would repeat it.
 * @param {string} id
 * @param {string} text
 */
function tell(id, text, isAlarm = false) {
  if (at(id).textContent !== text) at(id).textContent = text;
  at(id).className = isAlarm ? 'alarm' : 'soft';
}

/**
 * Hides or shows a button. A hidden button passes its focus on to the element `heir`.
 * @param {string} id
 * @param {boolean} isHidden
 * @param {string} heir
 */
function hideButton(id, isHidden, heir) {
  if (isHidden && document.activeElement === at(id)) at(heir).focus({ preventScroll: true });
  at(id).hidden = isHidden;
}

/**
 * Opens a dialog, and returns whether the user has agreed.
 * @param {string} id
 * @param {string} question
 */
async function ask(id, question) {
  const dialog = /** @type {HTMLDialogElement} */ (at(id));
  dialog.returnValue = '';
  at(`${id}-why`).textContent = question;
  const closed = new Promise(resolve => { dialog.onclose = resolve; });
  dialog.showModal();
  await closed;
  return dialog.returnValue === 'yes';
}

/** @param {Element} buttons */
const isBusy = buttons => buttons.ariaDisabled === 'true';

/**
 * Runs one action of a group of buttons at a time. Buttons with `disabled` would lose the focus.
 * @param {Element} buttons
 * @param {() => Promise<unknown>} action
 */
async function runAlone(buttons, action) {
  if (isBusy(buttons)) return;
  buttons.ariaDisabled = 'true';
  try {
    await action();
  } finally {
    buttons.ariaDisabled = null;
  }
}

/** @param {Event} event */
function ignoreAtButtons(event) {
  if (!(event.target instanceof Element && event.target.closest('button, [role=button]'))) return;
  event.preventDefault();
  event.stopPropagation();
}

// The second click of a double click may hit another button that has moved under the pointer.
document.addEventListener('click', event => {
  if (event.detail > 1) ignoreAtButtons(event);
}, { capture: true });
document.addEventListener('keydown', event => {
  if (event.repeat && event.key === 'Enter') ignoreAtButtons(event);
}, { capture: true });
