// Shows the processes of `chordite dev`, with buttons that start and end them.

/** @typedef {{ index: number, p2p: string, state: keyof typeof ORDERS }} Process */

const fleet = {
  /** The path of the processes. It is empty unless `chordite dev` serves the page. */
  path: '',
  /** The number of requests for the list. Only the answer to the last one counts. */
  asked: 0,
};

// The orders that a node accepts in each state.
const ORDERS = { running: ['pause', 'kill', 'stop'], paused: ['resume', 'kill'], ended: ['start'] };
// A node that stops hands over its values first.
const ORDER_SILENCE_MS = 60_000;
// An order may end between two presses of a key, and the second press would give the next order.
const ORDER_MS_MIN = 500;

/**
 * Starts to watch the processes, if an answer comes through `chordite dev`.
 * @param {Response} answer
 */
function findFleet({ headers }) {
  const path = headers.get('chordite-fleet');
  if (fleet.path || !path) return;
  fleet.path = path;
  at('fleet').hidden = false;
  // The buttons have to work while no node answers, so they have a poll of their own.
  poll(renewFleet);
}

async function renewFleet() {
  const asked = ++fleet.asked;
  /** @type {Process[] | null} */
  const processes = await send(fleet.path, { silenceMs: OLD_MS - POLL_MS })
    .then(jsonOf).catch(() => null);
  if (asked !== fleet.asked) return;
  markOld(at('processes'), !processes);
  if (!processes) return;
  processes.forEach(showProcess);
  // `chordite dev` may have started again with fewer nodes.
  for (const row of [...at('processes').children].slice(processes.length)) row.remove();
}

/**
 * Updates a row in place. It changes only when its buttons accept the next order.
 * @param {Process} process
 */
function showProcess({ index, p2p, state }) {
  const row = at('processes').children[index] ?? (isBusy(at('add')) ? null : addRow());
  if (!row) return;
  const [name, is, buttons] = [row.children[0], row.children[1], row.children[2].children[0]];
  if (isBusy(buttons) || name.textContent === p2p && is.textContent === state) return;
  name.textContent = p2p;
  is.textContent = state;
  is.className = state === 'running' ? '' : 'alarm';
  const hadFocus = buttons.contains(document.activeElement);
  buttons.replaceChildren();
  for (const action of ORDERS[state]) {
    const button = make(buttons, 'button', { 'aria-label': `${action} ${p2p}` }, action);
    button.onclick = () => order(buttons, `${fleet.path}/${index}/${action}`);
  }
  if (hadFocus) buttons.querySelector('button')?.focus({ preventScroll: true });
}

function addRow() {
  const row = make(at('processes'), 'tr');
  make(row, 'td');
  make(row, 'td', { 'data-title': 'state' });
  make(make(row, 'td'), 'div', { class: 'row', role: 'group' });
  return row;
}

/**
 * @param {Element} buttons
 * @param {string} path
 */
async function order(buttons, path) {
  await runAlone(buttons, async () => {
    tell('done', 'Please wait.');
    const pause = new Promise(resolve => setTimeout(resolve, ORDER_MS_MIN));
    const failure = await send(path, { method: 'POST', silenceMs: ORDER_SILENCE_MS })
      .then(accepted).then(() => '', reasonOf);
    await pause;
    tell('done', failure, Boolean(failure));
  });
  await renewFleet();
}

at('add').onclick = () => order(at('add'), fleet.path);
