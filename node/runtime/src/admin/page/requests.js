// Sends requests with a deadline, and with a password if the node wants one.

/**
 * @typedef {object} Asked
 * @property {string} [method]
 * @property {Record<string, string>} [headers]
 * @property {string} [body]
 * @property {number} [silenceMs] The request fails if no byte arrives for so long.
 * @property {boolean} [isPoll] Whether the page sends the request without an action of the user.
 */

const SILENCE_MS = 10_000;
// A browser does not report the progress of an upload, so a long value gets more time.
const UPLOAD_CHARACTERS_PER_MS = 20;
const WANTS_PASSWORD = 'the node wants a password';

const login = {
  /** @type {Promise<boolean> | null} All refused requests wait for the same dialog. */
  open: null,
  /** Polls do not open the dialog again after the user has cancelled it. */
  isCancelled: false,
};

/**
 * Returns an answer whose body has arrived.
 * @param {string} path
 * @param {Asked} asked
 * @returns {Promise<Response>}
 */
async function send(path, asked = {}) {
  const password = sessionStorage.getItem('password');
  const headers = { ...asked.headers };
  // A header takes only bytes.
  const encoded = String.fromCharCode(...new TextEncoder().encode(password ?? ''));
  if (password) headers.authorization = `Bearer ${encoded}`;
  const answer = await exchange(path, { ...asked, headers });
  if (answer.status !== 401) return answer;
  if (sessionStorage.getItem('password') !== password && !login.open) return send(path, asked);
  sessionStorage.removeItem('password');
  if (asked.isPoll && login.isCancelled && !password) return answer;
  // The admin port refuses a poll with a wrong password, but answers one without a password.
  return await askPassword(Boolean(password)) || asked.isPoll ? send(path, asked) : answer;
}

/**
 * @param {string} path
 * @param {Asked} asked
 */
async function exchange(path, { method, headers, body, silenceMs = SILENCE_MS }) {
  const deadline = new AbortController();
  /** @param {number} ms */
  const expireIn = ms => setTimeout(() => deadline.abort(), ms);
  let timer = expireIn(silenceMs + (body?.length ?? 0) / UPLOAD_CHARACTERS_PER_MS);
  try {
    const { signal } = deadline;
    const answer = await fetch(path, { method, headers, body, signal, cache: 'no-store' });
    const reader = answer.clone().body?.getReader();
    while (reader && !(await reader.read()).done) {
      clearTimeout(timer);
      timer = expireIn(silenceMs);
    }
    return answer;
  } catch {
    const why = deadline.signal.aborted ? 'the request has timed out' : 'the connection has failed';
    throw new Error(`no answer: ${why}`);
  } finally {
    clearTimeout(timer);
  }
}

/** Asks for a password, and keeps it for this tab. Returns whether there is one. */
function askPassword(wasWrong = false) {
  const why = wasWrong ? 'The node does not know this password.' : 'The node wants a password.';
  login.open ??= ask('login', why).then(isGiven => {
    if (isGiven) sessionStorage.setItem('password', field('password').value);
    field('password').value = '';
    Object.assign(login, { open: null, isCancelled: !isGiven });
    return isGiven;
  });
  return login.open;
}

/** @param {Response} answer */
const textOf = async answer => (await answer.text()).trim();

/**
 * Throws the reason of a refusal.
 * @param {Response} answer
 */
async function accepted(answer) {
  if (answer.ok) return answer;
  throw new Error(answer.status === 401 ? WANTS_PASSWORD : await textOf(answer));
}

/** @param {Response} answer */
const jsonOf = async answer => (await accepted(answer)).json();

/** @param {unknown} error */
const reasonOf = error => error instanceof Error ? error.message : `${error}`;
