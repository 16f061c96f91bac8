// Fills the table of all nodes, and that of the node that serves the page.

/**
 * @typedef {object} Status The answer of `/status`.
 * @property {string} name
 * @property {string} ring
 * @property {string} routing
 * @property {boolean} is_ready
 * @property {number} clients
 * @property {number} uptime_s
 * @property {{ clock_skew_ms: number }} copies
 * @property {{ store_bytes: number, store_bytes_max: number }} memory
 * @property {?{ is_writing: boolean, bytes: number, refusal: ?string }} wal
 * @property {?{ buckets: { contacts: number }[], lookups: number, rounds: number }} kademlia
 */

/** @param {Look[]} looks The latest looks, the newest one last. */
function showNodes(looks) {
  const { nodes, own } = looks[looks.length - 1];
  const hasZones = zonesOf(nodes).length > 0;
  const left = copiesLeft(nodes);
  at('nodes').replaceChildren();
  /** @type {string[][]} */
  let cells = [];
  for (const [name, node] of [...nodes].sort()) {
    const row = make(at('nodes'), 'tr', { 'data-node': name });
    mark(make(row, 'td'), colour(name), name === own ? `${name} (this one)` : name);
    const { rate, p99 } = load(name, looks);
    const copies = copiesOf(node, left), state = stateOf(node);
    cells = [
      ...hasZones ? [['zone', (node.host ?? node.missed)?.zone ?? '–']] : [],
      ['keys', percent(node.share), 'number'],
      ['slots', number(node.host?.slots_served), 'number'],
      ['records', number(node.host?.records), 'number'],
      ['requests/s', number(rate), 'number'],
      ['p99 up to', latency(p99), 'number'],
      ['copies', copies, ['complete', '–'].includes(copies) ? '' : 'alarm'],
      ['state', state, state === 'ready' ? '' : 'alarm'],
    ];
    for (const [title, text, style = ''] of cells) {
      make(row, 'td', { 'data-title': title, class: style }, text);
    }
  }
  at('titles').replaceChildren();
  for (const [title, , style] of [['node'], ...cells]) {
    make(at('titles'), 'th', { class: style === 'number' ? style : '' }, title);
  }
}

/**
 * @param {RingNode} node
 * @param {string} left
 */
function copiesOf({ host, phase }, left) {
  if (host?.slots_lacking) return `missing for ${number(host.slots_lacking)} slots`;
  // A node knows the copies only of the slots that it serves.
  if (!host || phase !== 'member' || host.slots_unserved) return '–';
  return left || 'complete';
}

/** @param {RingNode} node */
function stateOf({ host, phase }) {
  if (phase !== 'member') return phase;
  if (host?.slots_in_doubt) return `${number(host.slots_in_doubt)} slots in doubt`;
  if (host?.slots_unserved) return `claims ${number(host.slots_unserved)} slots`;
  return host?.state ?? 'silent';
}

/**
 * Requests a second, and the latency of 99 % of them, since the oldest look.
 * @param {string} node
 * @param {Look[]} looks
 * @returns {{ rate?: number, p99?: number }}
 */
function load(node, looks) {
  const [first, last] = [looks[0], looks[looks.length - 1]];
  const [before, now] = [first, last].map(it => it.nodes.get(node)?.host?.requests);
  if (!before || !now || first === last) return {};
  const old = new Map(before.map(it => [it.up_to_us, it.count]));
  const counts = now.map(it => ({ ...it, count: it.count - (old.get(it.up_to_us) ?? 0) }));
  // A node that has started again counts from 0.
  if (counts.some(it => it.count < 0)) return {};
  const all = sum(counts.map(it => it.count));
  let seen = 0;
  const slow = counts.find(it => (seen += it.count) >= all * 0.99);
  const rate = 1000 * all / (last.time - first.time);
  return { rate, p99: all ? slow?.up_to_us ?? Infinity : undefined };
}

/** @param {Status} status */
function showOwn(status) {
  const { copies, memory, wal } = status;
  const rows = [
    ['memory for values', `${bytes(memory.store_bytes)} of ${bytes(memory.store_bytes_max)}`],
    ['clock differs from others by', `${copies.clock_skew_ms} ms`],
    ['log', wal ? (wal.is_writing ? bytes(wal.bytes) : wal.refusal ?? '') : 'none'],
    ['clients', `${status.clients}`],
    ['up for', `${status.uptime_s} s`],
    ['routing', status.routing],
  ];
  if (status.kademlia) {
    const { buckets, lookups, rounds } = status.kademlia;
    rows.push(['contacts in each bucket', buckets.map(it => it.contacts).join(' ')],
      ['mean rounds of a lookup', lookups ? (rounds / lookups).toFixed(2) : 'none yet']);
  }
  at('own').replaceChildren();
  for (const [name, value] of rows) {
    const row = make(at('own'), 'tr');
    make(row, 'td', {}, name);
    make(row, 'td', { class: 'number' }, value);
  }
}
