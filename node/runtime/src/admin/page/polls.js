// Asks the node for the state of the ring again and again, and marks the data when they are old.

const POLL_MS = 2000;
const OLD_MS = 5000;
// Loads are computed over so many looks.
const LOOKS_MAX = 4;

const latest = {
  /** @type {Look[]} */
  looks: [],
  /** The time of day of the newest look. */
  time: '',
  /** Marks the data as old, however long the next request hangs. */
  timer: 0,
};

/** @param {() => Promise<void>} renew */
async function poll(renew) {
  if (!document.hidden) await renew();
  setTimeout(poll, POLL_MS, renew);
}

async function renewRing() {
  try {
    const answers = await Promise.all(['status', 'ring'].map(it => send(it, { isPoll: true })));
    findFleet(answers[0]);
    hideButton('unlock', answers[0].status !== 401, 'name');
    const [status, members] = await Promise.all(answers.map(jsonOf));
    showRing(status, members);
  } catch (error) {
    showOld(reasonOf(error));
  }
}

/**
 * @param {Status} status
 * @param {Member[]} members
 */
function showRing(status, members) {
  const look = { time: performance.now(), own: status.name, members, nodes: nodesOf(members) };
  const before = latest.looks.at(-1) ?? look;
  keepMissing(before, look);
  Object.assign(latest, { looks: [...latest.looks, look].slice(-LOOKS_MAX), time: timeOfDay() });
  at('title').textContent = `Chordite, ring ${status.ring}`;
  showHeadline(look, status.is_ready);
  showDoubt(look.nodes);
  showCircle(look);
  showNodes(latest.looks);
  showChanges(before, look);
  showOwn(status);
  markRing(false);
  expectLook();
}

function expectLook() {
  clearTimeout(latest.timer);
  latest.timer = setTimeout(() => showOld(login.open ? WANTS_PASSWORD : 'no answer yet'), OLD_MS);
}

/** @param {string} why */
function showOld(why) {
  clearTimeout(latest.timer);
  const age = latest.time ? ` The data below are old: they are from ${latest.time}.` : '';
  tell('state', `The state of the ring is unknown (${why}).${age}`, true);
  markRing(true);
}

/** @param {boolean} isOld */
function markRing(isOld) {
  for (const id of ['doubt', 'hosts', 'picture', 'moving', 'own']) markOld(at(id), isOld);
}

/**
 * Greys out old figures, and withdraws the verdicts among them. The next answer fills these in.
 * @param {Element} part
 * @param {boolean} isOld
 */
function markOld(part, isOld) {
  part.toggleAttribute('data-old', isOld);
  if (!isOld) return;
  for (const cell of part.querySelectorAll('[data-title=state], [data-title=copies]')) {
    cell.textContent = 'unknown';
  }
}

at('unlock').onclick = () => askPassword();
expectLook();
poll(renewRing);
