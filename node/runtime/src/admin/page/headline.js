// Sums up the ring in one line, and lists the faults that need an operator.

/**
 * @param {Look} look
 * @param {boolean} isOwnReady
 */
function showHeadline(look, isOwnReady) {
  if (!seesRing(look)) {
    return tell('state', `The state of the ring is unknown: ${look.own} is not a member.`, true);
  }
  const all = [...look.nodes.values()];
  const ready = all.filter(it => it.phase === 'member' && it.host?.state === 'ready').length;
  const down = all.filter(isDown).length;
  const faults = [
    down ? `${down} ${down === 1 ? 'is' : 'are'} down` : '',
    slotFault(look.nodes),
    // The state in `/ring` covers fewer conditions than `/readyz`.
    ready === all.length && !isOwnReady ? `${look.own} fails its own check of readiness` : '',
  ].filter(Boolean);
  const count = `${ready} of ${all.length} ${all.length === 1 ? 'node is' : 'nodes are'} ready`;
  tell('state', `${[count, ...faults].join('; ')}.`, ready < all.length || faults.length > 0);
}

/** @param {Nodes} nodes */
function slotFault(nodes) {
  const failing = failingSlots(nodes);
  if (failing) return `requests for ${failing === SLOTS ? 'all' : 'some'} keys may fail`;
  return isRepaired(nodes) && !copiesLeft(nodes) ? '' : 'copies may be missing';
}

/**
 * Tells which slots and hosts need an operator, and the way out.
 * @param {Nodes} nodes
 */
function showDoubt(nodes) {
  const hosts = hostsOf(nodes);
  const slots = Math.min(sum(hosts.map(it => it.slots_in_doubt)), SLOTS);
  const awaited = [...new Set(hosts.flatMap(it => it.awaited))].sort().join(', ');
  const exclusion = hosts.find(it => it.exclusion)?.exclusion;
  const anyRuns = [...nodes.values()].some(it => it.missed?.obstacle);
  const advice = exclusion ? ['The ring may serve without this host, so give up no data.'] : [
    `Start or reconnect ${awaited || 'the hosts that have the records'}.`,
    ...anyRuns ? [] : ['Only if their data is gone for good, run "chordite accept-loss".'],
  ];
  const lines = slots ? [
    `Slots in doubt: ${number(slots)}. Most requests for their keys fail.`, ...advice,
  ] : [];
  if (exclusion) lines.push(`${exclusion}.`);
  for (const [name, { host, phase, missed }] of nodes) {
    const why = missed?.obstacle ? `: it runs, but ${missed.obstacle}` : '';
    if (phase === 'down') lines.push(`${name} is down${why}.`);
    lines.push(...(host?.warnings ?? []).map(it => `Warning: ${it}.`));
    if (!host?.slots_without_room) continue;
    lines.push(`${name} has no room for ${number(host.slots_without_room)} of its slots.`);
  }
  at('doubt').hidden = !lines.length;
  tell('doubt', lines.join('\n'), true);
}
