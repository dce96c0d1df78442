// Formats numbers, times and names.

export const count = (number) => (number === null ? '–' : Math.round(number).toLocaleString('en'));
export const rate = (number) => (number > 0 && number < 10 ? number.toFixed(1) : count(number));
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

export const bytes = (number) => {
  if (number === null) return '–';
  let unit = 0;
  for (; number >= 1000 && unit < 4; unit++) number /= 1024;
  return `${unit && number < 10 ? number.toFixed(1) : Math.round(number)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][unit]}`;
};

export const duration = (ms) => {
  const [unit, size] = [['day', 864e5], ['hour', 36e5], ['minute', 6e4]].find(([, size]) => ms >= 2 * size || ms === size) ?? ['second', 1e3];
  return counted(Math.max(0, Math.floor(ms / size)), unit);
};

const two = (number) => String(number).padStart(2, '0');
const isValid = (ms) => ms >= 0 && ms < 8e15;
export const day = (date) => `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
export const hour = (ms) => new Date(ms).toTimeString().slice(0, 5);
export const utc = (ms) => (isValid(ms) ? new Date(ms).toISOString() : String(ms));

// Returns a local time, with its date unless that is today.
export const clock = (ms, isExact) => {
  if (!isValid(ms)) return 'no time';
  const date = new Date(ms);
  const time = isExact ? `${date.toTimeString().slice(0, 8)}.${String(ms % 1000).padStart(3, '0')}` : hour(ms);
  return day(date) === day(new Date()) ? time : `${day(date)} ${time.slice(0, 8)}`;
};

// Returns a time as a field of the type datetime-local takes it.
export const localInput = (ms) => `${day(new Date(ms))}T${hour(ms)}`;

// Turns an error's message into a sentence. One that ends with a command gets no full stop.
export const sentence = (text) => text[0].toUpperCase() + text.slice(1) + (/[.?]$|: tidelog /.test(text) ? '' : '.');
