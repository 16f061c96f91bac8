// Lists the changes of the ring, and follows the repair of copies after them.
//
// One look proves little: a node that starts sees only a part of the ring, and a walk through a
// changing ring may miss members. So a change counts only if two successive looks of a node agree.

/** @typedef {'member' | 'down' | 'unlisted'} Standing */

const changes = {
  /** @type {Map<string, Standing>} The standings that two looks have confirmed. */
  standings: new Map(),
  /** @type {Map<string, Host>} The last account of each node, for its counts of sent records. */
  hosts: new Map(),
  /** The records that the nodes have sent since the ring was last at rest. */
  copied: { records: 0, bytes: 0 },
  /** @type {{ slotsMax: number } | null} */
  repair: null,
};

const EVENTS_MAX = 20;

/**
 * @param {Look} before
 * @param {Look} look The same as `before`, if it is the first one.
 */
function showChanges(before, look) {
  countCopied(look.nodes);
  const { standings } = changes;
  // The first view of the ring is the start of the list, and no change.
  if (!standings.size) return begin(look);
  if (before.own !== look.own || !seesRing(before) || !seesRing(look)) return;
  const names = new Set([...standings.keys(), ...look.nodes.keys()]);
  const changed = [...names].filter(name => standingIn(look, name) !== standings.get(name));
  for (const name of changed) {
    const standing = standingIn(look, name);
    if (!standing || standing !== standingIn(before, name)) continue;
    noteChange(name, standing, look);
    standings.set(name, standing);
  }
  if (changes.repair) followRepair(changes.repair, before, look);
  else if (!changed.length) changes.copied = { records: 0, bytes: 0 };
  at('moving').hidden = !changes.repair;
}

/** @param {Look} look */
function begin(look) {
  if (!seesRing(look)) return;
  for (const name of look.nodes.keys()) {
    const standing = standingIn(look, name);
    if (standing) changes.standings.set(name, standing);
  }
}

/**
 * A node that joins, leaves or is missing has no standing yet.
 * @param {Look} look
 * @param {string} name
 * @returns {Standing | undefined}
 */
function standingIn({ nodes }, name) {
  const node = nodes.get(name);
  if (!node) return 'unlisted';
  if (isDown(node)) return 'down';
  return node.phase === 'member' ? 'member' : undefined;
}

/**
 * The page cannot tell a dead node from one that is cut off, so it names the witness.
 * @param {string} name
 * @param {Standing} standing
 * @param {Look} look
 */
function noteChange(name, standing, { nodes, own }) {
  const share = percent(nodes.get(name)?.share ?? 0);
  note({
    member: `${name} ${changes.standings.has(name) ? 'is back' : 'joined'} and owns ${share} now`,
    down: `${name} is down, as ${own} sees it`,
    unlisted: `${name} is no longer in the ring, as ${own} sees it`,
  }[standing]);
  changes.repair ??= { slotsMax: 1 };
}

/**
 * @param {{ slotsMax: number }} repair
 * @param {Look} before
 * @param {Look} look
 */
function followRepair(repair, before, { nodes }) {
  const { copied } = changes;
  const moved = `records copied: ${number(copied.records)} (${bytes(copied.bytes)})`;
  if (isRepaired(before.nodes) && isRepaired(nodes)) {
    const left = copiesLeft(nodes);
    note(`${left ? `copies: ${left}` : 'all copies are complete'}; ${moved}`);
    changes.repair = null;
    changes.copied = { records: 0, bytes: 0 };
    return;
  }
  const weak = Math.min(sum(hostsOf(nodes).map(weakSlots)), SLOTS);
  const slots = Math.max(weak, failingSlots(nodes));
  repair.slotsMax = Math.max(repair.slotsMax, slots);
  tell('moved', `${number(slots)} slots may lack copies; ${moved}.`);
  Object.assign(at('progress'), { max: repair.slotsMax, value: repair.slotsMax - slots });
}

/** @param {Nodes} nodes */
function countCopied(nodes) {
  for (const [name, { host }] of nodes) {
    if (!host) continue;
    // A node that is new to the page may have sent its records at any time before.
    const old = changes.hosts.get(name) ?? host;
    // A node that has started again counts from 0.
    const since = old.records_sent <= host.records_sent ? old : { records_sent: 0, bytes_sent: 0 };
    changes.copied.records += host.records_sent - since.records_sent;
    changes.copied.bytes += host.bytes_sent - since.bytes_sent;
    changes.hosts.set(name, host);
  }
}

/** @param {string} text */
function note(text) {
  const events = at('events');
  events.querySelector('.soft')?.remove();
  events.prepend(make(events, 'li', {}, `${timeOfDay()}: ${text}`));
  while (events.childElementCount > EVENTS_MAX) events.lastChild?.remove();
}
