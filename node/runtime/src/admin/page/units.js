// Writes figures with their units.

/** @param {number} share */
const percent = share => (100 * share).toFixed(share < 0.0995 ? 1 : 0) + ' %';

/** @param {number | undefined} count */
const number = count => count === undefined ? '–' : Math.round(count).toLocaleString('en');

/** @param {number | undefined} us */
function latency(us) {
  if (us === undefined) return '–';
  if (us === Infinity) return 'over 5 s';
  return us < 1e6 ? `${us / 1000} ms` : `${us / 1e6} s`;
}

/** @param {number} count */
function bytes(count) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  for (; count >= 1024 && unit < 4; unit += 1) count /= 1024;
  return `${unit ? count.toFixed(1) : count} ${units[unit]}`;
}

const timeOfDay = () => new Date().toLocaleTimeString();
