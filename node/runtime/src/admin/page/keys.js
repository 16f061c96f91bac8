// Lists the keys of the ring that match a pattern.

/** @typedef {string | { hex: string }} KeyName */

let scan = { pattern: '', cursor: 0, unnamed: 0 };

/** Goes on with the scan until it has found some keys, or ends. */
async function listKeys() {
  tell('listed', 'Waiting for the node.');
  try {
    /** @type {{ cursor: number, unnamed: number, keys: KeyName[] }} */
    let page;
    do {
      const pattern = encodeURIComponent(scan.pattern);
      page = await jsonOf(await send(`keys?count=100&cursor=${scan.cursor}&match=${pattern}`));
      Object.assign(scan, { cursor: page.cursor, unnamed: scan.unnamed + page.unnamed });
      page.keys.forEach(showKey);
    } while (page.cursor && !page.keys.length);
    const unnamed = scan.unnamed ? `; ${number(scan.unnamed)} without a stored name` : '';
    const found = number(at('keys').childElementCount);
    tell('listed', `${found} found${scan.cursor ? ' so far' : ''}${unnamed}`);
  } catch (error) {
    tell('listed', `The list is not complete: ${reasonOf(error)}`, true);
  }
  hideButton('more', !scan.cursor, 'list');
}

/**
 * Adds a name to the list. A click reads its value, if the form can hold the name.
 * @param {KeyName} name
 */
function showKey(name) {
  const line = make(at('keys'), 'li');
  if (typeof name !== 'string') return line.append(`bytes ${name.hex}`);
  if (!name || /[\r\n]/.test(name)) return line.append(JSON.stringify(name));
  make(line, 'button', { type: 'button' }, name).onclick = () => {
    if (isBusy(at('actions'))) return;
    field('name').value = name;
    useForm(read);
  };
}

at('search').onsubmit = event => {
  event.preventDefault();
  runAlone(at('listing'), () => {
    scan = { pattern: field('pattern').value || '*', cursor: 0, unnamed: 0 };
    at('keys').replaceChildren();
    return listKeys();
  });
};
at('more').onclick = () => runAlone(at('listing'), listKeys);
