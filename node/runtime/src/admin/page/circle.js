// Draws the ring as a circle, with its legend and the way to the owner of a key.

/**
 * @typedef {{ ids: string[], node: string, name: string, rounds?: number }} Way
 * @typedef {{ node: string, end: number, size: number, share: number, zone?: ?string,
 *   isWeak: boolean }} Arc
 */

const circle = {
  /** @type {Look | null} */
  look: null,
  /** @type {Way | null} */
  way: null,
  /** The node that the user has clicked. */
  chosen: '',
  /** The facts that the picture shows. It is drawn again only if they change. */
  drawn: '',
  /** @type {Map<string, string>} */
  colours: new Map(),
};

// Colour-blind readers can tell these colours of Okabe and Ito apart. Red is kept for alarms.
const PALETTE = ['#0072b2', '#e69f00', '#56b4e9', '#cc79a7', '#009e73', '#f0e442', '#999999'];
// The table of the nodes has the colours of a larger ring.
const LEGEND_NODES_MAX = 12;

/** @param {Look} look */
function showCircle(look) {
  /** @param {Look | null} it */
  const ids = it => it?.members.map(member => member.id).join();
  // The key may have another owner now.
  if (ids(look) !== ids(circle.look)) circle.way = null;
  circle.look = look;
  drawCircle();
}

/**
 * Finds and draws the way to the owner of a key.
 * @param {string} name
 */
async function showWay(name) {
  /** @type {{ path: Member[], owner: Member, rounds?: number }} */
  const { path, owner, rounds } = await jsonOf(
    await send(`lookup/${encodeURIComponent(name)}?trace=1`, { isPoll: true }));
  const own = circle.look?.members.find(it => it.node === circle.look?.own);
  const ids = [own, ...path, owner].flatMap(it => it?.id ?? []);
  Object.assign(circle, { way: { ids, node: owner.node, name, rounds }, chosen: '' });
  drawCircle();
}

/** @param {string} node */
function choose(node) {
  circle.chosen = circle.chosen === node ? '' : node;
  drawCircle();
}

function drawCircle() {
  if (!circle.look) return;
  const { members, nodes } = circle.look;
  const parts = arcs(members).map(arc => {
    const { host, share } = /** @type {RingNode} */ (nodes.get(arc.node));
    return { ...arc, share, zone: host?.zone, isWeak: !host || weakSlots(host) > 0 };
  });
  const drawn = JSON.stringify([parts, circle.way, circle.chosen]);
  if (circle.drawn === drawn) return;
  circle.drawn = drawn;
  const ring = at('ring'), zones = zonesOf(nodes);
  const focused = ring.querySelector(':focus')?.getAttribute('data-node');
  ring.replaceChildren();
  /** @type {Map<string, HTMLElement>} The keyboard reaches each node once, at its first arc. */
  const stops = new Map();
  for (const part of parts) {
    const path = drawArc(part, zones);
    if (!stops.has(part.node)) stops.set(part.node, path);
  }
  for (const path of stops.values()) path.tabIndex = 0;
  const [first = ring] = stops.values();
  if (focused) (stops.get(focused) ?? first).focus({ preventScroll: true });
  if (circle.way) drawWay(circle.way);
  make(ring, 'text', { y: 5 }, stops.size === 1 ? '1 node' : `${stops.size} nodes`);
  showLegend(nodes, zones);
  tell('chosen', caption(nodes));
}

/**
 * @param {Arc} arc
 * @param {string[]} zones
 */
function drawArc({ node, end, size, share, zone, isWeak }, zones) {
  const begin = end - Math.min(size, 0.9999);
  /** @param {number} radius */
  const line = radius =>
    `M${spot(begin, radius)}A${radius} ${radius} 0 ${size > 0.5 ? 1 : 0} 1 ${spot(end, radius)}`;
  const said = `${node}${zone ? ` in zone ${zone}` : ''}: ${percent(share)} of the keys`;
  const path = make(at('ring'), 'path', {
    d: line(175), fill: 'none', stroke: colour(node), 'stroke-width': 26, role: 'button',
    tabindex: -1, 'aria-label': said, 'data-node': node,
    class: `arc${circle.chosen === node ? ' chosen' : ''}${isWeak ? ' weak' : ''}`,
  });
  make(path, 'title', {}, said);
  path.onclick = () => choose(node);
  path.onkeydown = event => {
    if (event.key === 'Enter' || event.key === ' ') { event.preventDefault(); choose(node); }
  };
  if (zone) {
    make(at('ring'), 'path', {
      d: line(204), fill: 'none', stroke: shade(zone, zones), 'stroke-width': 8, class: 'zone',
    });
  }
  return path;
}

/** @param {Way} way */
function drawWay({ ids }) {
  const points = ids.map(id => spot(place(id), 160));
  make(at('ring'), 'polyline', { points: points.join(' '), class: 'way' });
  const [cx, cy] = points[points.length - 1];
  make(at('ring'), 'circle', { cx, cy, r: 6, fill: 'var(--way)' });
}

/**
 * @param {Nodes} nodes
 * @param {string[]} zones
 */
function showLegend(nodes, zones) {
  const owners = [...nodes].filter(([, it]) => it.members).sort();
  at('legend').replaceChildren();
  for (const [node, { share }] of owners.length > LEGEND_NODES_MAX ? [] : owners) {
    mark(make(at('legend'), 'span'), colour(node), `${node} (${percent(share)})`);
  }
  at('zones').hidden = !zones.length;
  at('zones').replaceChildren('The outer line shows the zones:');
  for (const zone of zones) {
    at('zones').append(' ');
    mark(make(at('zones'), 'span', { class: 'whole' }), shade(zone, zones), zone);
  }
}

/** @param {Nodes} nodes */
function caption(nodes) {
  const chosen = nodes.get(circle.chosen);
  if (chosen) {
    const places = chosen.members === 1 ? '' : `, with ${chosen.members} virtual nodes`;
    return `${circle.chosen} owns ${percent(chosen.share)} of the keys${places}.`;
  }
  if (circle.way) {
    const { node, name, rounds } = circle.way;
    return `${node} owns ${name}.${rounds ? ` Rounds by XOR: ${rounds}.` : ''}`;
  }
  return 'Each part of the circle belongs to the node that owns the keys there. '
    + 'It is pale while copies are missing.';
}

/**
 * Appends a dot of a colour, and its meaning.
 * @param {Element} parent
 * @param {string} background
 * @param {string} text
 */
function mark(parent, background, text) {
  make(parent, 'span', { class: 'mark', style: `background:${background}` });
  parent.append(text);
}

/**
 * Each node beyond the palette gets a hue that is far from the last ones.
 * @param {string} node
 */
function colour(node) {
  const { colours } = circle;
  const chosen = colours.get(node) ?? PALETTE[colours.size]
    ?? `hsl(${60 + colours.size * 84 % 220} 55% 52%)`;
  colours.set(node, chosen);
  return chosen;
}

/**
 * Zones have shades of one colour.
 * @param {string} zone
 * @param {string[]} zones
 */
function shade(zone, zones) {
  const step = zones.indexOf(zone) / Math.max(zones.length - 1, 1);
  return `hsl(215 25% ${40 + 33 * step}%)`;
}

/**
 * @param {number} share
 * @param {number} radius
 */
function spot(share, radius) {
  const angle = 2 * Math.PI * share;
  return [radius * Math.sin(angle), -radius * Math.cos(angle)].map(it => it.toFixed(2));
}
