// The form that reads, writes and deletes a value.
//
// The form asks before it replaces anything that the user has not seen or not saved. Each write
// names the version that it may replace, so a change by another client cannot slip in between.

/**
 * @typedef {object} Version The state of a key.
 * @property {string} name
 * @property {?string} tag The ETag, if the key has a value.
 * @property {string} [lifetime] The text in the field Lifetime that keeps the present expiry.
 * @property {?string} [type] The type of a collection.
 * @property {boolean} [isHidden] Whether the form has read the value, but cannot show it.
 *
 * @typedef {{ name: string, value: string, ttl: string }} Typed
 * @typedef {'PUT' | 'DELETE'} Method
 */

const form = {
  /** @type {Version | null} The version that the form has last read or written. */
  known: null,
  /** The fields at that time. Other text in them exists nowhere else. */
  saved: { value: '', ttl: '' },
};

// A longer text makes the browser stand still.
const SHOWN_BYTES_MAX = 1024 * 1024;
const UNTIL = 'until ';

/** @returns {Typed} */
const typed = () =>
  ({ name: field('name').value, value: field('value').value, ttl: field('ttl').value });

/** @param {string} name */
const pathOf = name => `kv/${encodeURIComponent(name)}`;

/**
 * Runs an action for the key in the form, and draws the way to its owner.
 * @param {(typed: Typed) => Promise<string>} action Returns its result in words.
 */
function useForm(action) {
  return runAlone(at('actions'), async () => {
    if (!field('name').reportValidity()) return;
    const { name } = typed();
    if (name === '.' || name === '..') {
      return tell('said', 'Browsers cannot send this key. Use the command line.', true);
    }
    tell('said', 'Waiting for the node.');
    try {
      tell('said', await action(typed()));
    } catch (error) {
      tell('said', reasonOf(error), true);
    }
    // The way is only an illustration, and the headline reports a silent node.
    showWay(name).catch(() => {});
  });
}

/** @param {Typed} asked */
async function read({ name }) {
  const answer = await send(pathOf(name));
  if (answer.status === 404) form.known = { name, tag: null };
  const content = await (await accepted(answer)).arrayBuffer();
  const text = content.byteLength > SHOWN_BYTES_MAX ? null : asText(content);
  const version = { ...versionIn(name, answer), isHidden: text === null };
  const shown = { value: text ?? '', ttl: version.lifetime };
  // The user may have typed while the answer was on its way.
  const now = typed();
  if (now.name !== name) throw new Error('the field Key has changed meanwhile: read again');
  /** @param {'value' | 'ttl'} id */
  const isUnsaved = id => !['', form.saved[id], shown[id]].includes(now[id]);
  if (isUnsaved('value') || isUnsaved('ttl')) {
    await confirmOrCancel(
      `The form has text that you have not written. Replace it with the value of ${name}?`);
  }
  field('value').value = shown.value;
  field('ttl').value = shown.ttl;
  Object.assign(form, { known: version, saved: shown });
  const hidden = text === null ? ', which the form cannot show unchanged' : '';
  const expires = answer.headers.get('chordite-expires');
  return `read ${content.byteLength} bytes${hidden}; expires: ${expires}`;
}

/**
 * @param {Method} method
 * @param {Typed} asked
 */
async function change(method, asked) {
  const { name } = asked;
  let version = form.known?.name === name ? form.known : { name, tag: null };
  if (method === 'PUT' && version.isHidden) {
    await confirmOrCancel(
      `The form cannot show the value of ${name}. ${proposal(method, asked, version)}`);
  }
  let answer = await changeVersion(method, asked, version);
  if (answer.status === 412) {
    const current = await findVersion(name);
    await confirmOrCancel(`${surprise(version, current)} ${proposal(method, asked, current)}`);
    version = current;
    answer = await changeVersion(method, asked, version);
  }
  if (answer.status === 412) throw new Error('the key has changed again, so it was left as it is');
  await accepted(answer);
  const isKept = method === 'PUT' && asked.ttl === version.lifetime;
  form.known = { name, tag: answer.headers.get('etag'), lifetime: isKept ? asked.ttl : '' };
  if (method === 'PUT') form.saved = asked;
  return textOf(answer);
}

/**
 * Writes or deletes, if the key still has this version.
 * @param {Method} method
 * @param {Typed} asked
 * @param {Version} version
 */
async function changeVersion(method, asked, version) {
  const isPut = method === 'PUT';
  const path = pathOf(asked.name) + (isPut ? lifetimeQuery(asked.ttl, version) : '');
  /** @type {Record<string, string>} */
  const headers = version.tag ? { 'if-match': version.tag } : { 'if-none-match': '*' };
  try {
    const answer = await send(path, { method, headers, body: isPut ? asked.value : undefined });
    // These two failures do not tell whether the owner has applied the change.
    return [502, 504].includes(answer.status) ? await accepted(answer) : answer;
  } catch (error) {
    throw new Error(`${reasonOf(error)}; the key may or may not have changed`);
  }
}

/**
 * @param {string} ttl
 * @param {Version} version
 */
function lifetimeQuery(ttl, version) {
  if (!ttl) return '';
  if (ttl === version.lifetime) return '?ttl=keep';
  if (!ttl.startsWith(UNTIL)) return `?ttl=${encodeURIComponent(ttl)}`;
  throw new Error('the key does not have this expiry: type a lifetime such as 30s, or clear it');
}

/**
 * @param {string} name
 * @returns {Promise<Version>}
 */
async function findVersion(name) {
  // With this header, the node leaves out a plain value. Unlike HEAD, a refusal has its reason.
  const answer = await send(`${pathOf(name)}?packed_hash=1`, { headers: { 'if-none-match': '*' } });
  if (answer.status === 404) return { name, tag: null };
  return versionIn(name, answer.status === 304 ? answer : await accepted(answer));
}

/**
 * @param {string} name
 * @param {Response} answer
 */
function versionIn(name, { headers }) {
  const expires = headers.get('chordite-expires');
  const lifetime = expires === 'never' ? '' : UNTIL + expires;
  return { name, tag: headers.get('etag'), lifetime, type: headers.get('chordite-type') };
}

/**
 * @param {Version} expected
 * @param {Version} current
 */
function surprise(expected, { name, tag, type }) {
  if (!tag) return `The key ${name} has no value any more.`;
  if (type) return `The key ${name} has a ${type}, which the form cannot show.`;
  if (expected.tag) return `The value of ${name} has changed since the form has shown it.`;
  return `The key ${name} has a value that the form has not shown.`;
}

/**
 * @param {Method} method
 * @param {Typed} asked
 * @param {Version} version
 */
function proposal(method, { value, ttl }, { tag, lifetime }) {
  if (method === 'DELETE') return 'Delete it?';
  const loss = lifetime && !ttl ? `, and drop its lifetime (${lifetime})` : '';
  const text = value ? 'the text in the form' : 'an empty value';
  return tag ? `Replace it with ${text}${loss}?` : `Write ${text}?`;
}

/**
 * Ends the action, unless the user agrees.
 * @param {string} question
 */
async function confirmOrCancel(question) {
  if (!await ask('question', question)) throw new Error('cancelled: nothing was changed');
}

/**
 * Returns null unless the bytes are UTF-8 without control characters but tabs and line feeds. A
 * text field turns a carriage return into a line feed, and hides the others.
 * @param {ArrayBuffer} content
 */
function asText(content) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(content);
    return /[\0-\x08\x0b-\x1f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

at('key').onsubmit = event => { event.preventDefault(); useForm(read); };
at('write').onclick = () => useForm(asked => change('PUT', asked));
at('delete').onclick = () => useForm(asked => change('DELETE', asked));
// Enter would read the key, although a lifetime is meant for a write.
at('ttl').onkeydown = event => { if (event.key === 'Enter') event.preventDefault(); };
