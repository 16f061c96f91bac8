// Derives the facts about nodes and copies from an answer of `/ring`.

/**
 * @typedef {{ up_to_us: number | null, count: number }} RequestCount
 * @typedef {{ zone: ?string, obstacle: ?string }} Missed
 *
 * @typedef {object} Host A node's own account. It lacks the optional fields if its report is late.
 * @property {string} state
 * @property {?string} zone
 * @property {number} slots_served
 * @property {number} slots_unserved
 * @property {number} slots_lacking
 * @property {number} slots_in_doubt
 * @property {number} slots_without_room
 * @property {number} records
 * @property {number} records_sent
 * @property {number} bytes_sent
 * @property {RequestCount[]} requests
 * @property {string[]} awaited
 * @property {number} [replication]
 * @property {string[]} [down]
 * @property {string[]} [warnings]
 * @property {?string} [exclusion]
 * @property {Record<string, Missed>} [missed]
 *
 * @typedef {{ id: string, node: string, phase: string, host?: Host }} Member
 *
 * @typedef {object} RingNode
 * @property {number} share
 * @property {number} members
 * @property {string} phase That of its members, or `down`, or `missing`.
 * @property {Host} [host]
 * @property {Missed} [missed]
 * @property {number} [missingSince]
 *
 * @typedef {Map<string, RingNode>} Nodes
 *
 * @typedef {object} Look The ring at one time, as one node sees it.
 * @property {number} time
 * @property {string} own The node that has answered.
 * @property {Member[]} members
 * @property {Nodes} nodes
 */

const SLOTS = 16_384;
// The other nodes call a silent node down well within this time.
const MISSING_MS = 10_000;

/** @param {number[]} counts */
const sum = counts => counts.reduce((all, count) => all + count, 0);

/**
 * The place of an id on the circle, from 0 to 1.
 * @param {string} id
 */
const place = id => parseInt(id.slice(0, 12), 16) / 16 ** 12;

/**
 * The members that own keys, each with the part of the circle before it.
 * @param {Member[]} members
 */
function arcs(members) {
  const live = members.filter(it => it.phase === 'member');
  return live.map(({ id, node }, index) => {
    const end = place(id);
    const before = place(live[(index || live.length) - 1].id);
    return { id, node, end, size: live.length === 1 ? 1 : (end - before + 1) % 1 };
  });
}

/** @param {Member[]} members */
function nodesOf(members) {
  /** @type {Nodes} */
  const nodes = new Map();
  for (const { node, phase, host } of members) {
    const it = nodes.get(node) ?? { share: 0, members: 0, phase };
    nodes.set(node, { ...it, host: it.host ?? host });
  }
  for (const { node, size } of arcs(members)) {
    const it = /** @type {RingNode} */ (nodes.get(node));
    Object.assign(it, { share: it.share + size, members: it.members + 1, phase: 'member' });
  }
  const missed = members.find(it => it.host?.missed)?.host?.missed;
  for (const node of members.flatMap(it => it.host?.down ?? [])) {
    if (nodes.get(node)?.members) continue;
    nodes.set(node, { share: 0, members: 0, phase: 'down', missed: missed?.[node] });
  }
  return nodes;
}

/**
 * Keeps the nodes that have dropped out of the answer for a while. A silent node leaves the ring
 * seconds before it counts as down, and the rest would meanwhile look like a whole ring.
 * @param {Look} before
 * @param {Look} look
 */
function keepMissing(before, { nodes, time }) {
  for (const [name, { phase, missingSince = time }] of before.nodes) {
    const wasExpected = ['member', 'unreachable', 'missing'].includes(phase);
    if (nodes.has(name) || !wasExpected || time - missingSince > MISSING_MS) continue;
    nodes.set(name, { share: 0, members: 0, phase: 'missing', missingSince });
  }
}

/** @param {Nodes} nodes */
const hostsOf = nodes => [...nodes.values()].flatMap(it => it.host ?? []);

/** @param {Nodes} nodes */
const zonesOf = nodes => [...new Set(hostsOf(nodes).flatMap(it => it.zone ?? []))].sort();

/** @param {RingNode} node */
const isDown = ({ phase }) => phase === 'down' || phase === 'unreachable';

/**
 * Whether the node that has answered is in a ring. Before it joins, it sees only itself.
 * @param {Look} look
 */
const seesRing = ({ nodes }) => [...nodes.values()].some(it => it.phase === 'member');

/**
 * The slots that a node does not serve yet, or whose copies may lack values.
 * @param {Host} host
 */
const weakSlots = host => host.slots_lacking + host.slots_unserved;

/**
 * The slots that no node is known to serve without doubt.
 * @param {Nodes} nodes
 */
function failingSlots(nodes) {
  const served = sum(hostsOf(nodes).map(it => Math.max(it.slots_served - it.slots_in_doubt, 0)));
  return Math.max(SLOTS - served, 0);
}

/**
 * Whether each slot has a node that vouches for its copies. A silent node vouches for nothing.
 * @param {Nodes} nodes
 */
const isRepaired = nodes => !failingSlots(nodes) && !hostsOf(nodes).some(weakSlots);

/**
 * Tells how many copies are left, if too few nodes run for all. No node counts these as lacking.
 * @param {Nodes} nodes
 */
function copiesLeft(nodes) {
  const all = [...nodes.values()];
  const running = all.filter(it => ['member', 'leaving'].includes(it.phase)).length;
  const replication = Math.max(0, ...all.map(it => it.host?.replication ?? 0));
  const absent = all.filter(it => isDown(it) || it.phase === 'missing').length;
  const wanted = Math.min(running + absent, replication);
  return running < wanted ? `${running} of ${wanted} left` : '';
}
