// Formats exact amounts, and writes them as the API reads them.

import { count, counted } from './text.js';

/** @typedef {[size: number, suffix: string, noun?: string]} Unit */

/** @type {Unit[]} */
const TIMES = [
  [864e5, 'd', 'day'],
  [36e5, 'h', 'hour'],
  [6e4, 'm', 'minute'],
  [1e3, 's', 'second'],
  [1, 'ms', 'millisecond'],
];
/** @type {Unit[]} */
const SIZES = [
  [2 ** 40, 'TiB'],
  [2 ** 30, 'GiB'],
  [2 ** 20, 'MiB'],
  [2 ** 10, 'KiB'],
  [1, 'B'],
];

/**
 * Returns an amount above 0 in the largest unit that divides it: `shown` for a reader, and `typed`
 * for a field. `shown` is rounded if that unit would give a long number.
 * @type {(units: Unit[], amount: number) => {shown: string, typed: string}}
 */
const inUnits = (units, amount) => {
  /** @type {(unit: Unit, number: number) => string} */
  const words = ([, suffix, noun], number) => (noun ? counted(number, noun) : `${count(number)} ${suffix}`);
  const exact = units.find(([size]) => amount % size === 0) ?? units[units.length - 1];
  const number = amount / exact[0];
  const rough = units.find(([size]) => amount >= size) ?? exact;
  const tenths = (amount / rough[0]).toFixed(1);
  return {
    shown:
      number < 10_000 || rough === exact
        ? words(exact, number)
        : `about ${tenths} ${rough[2] ? `${rough[2]}s` : rough[1]}`,
    typed: `${number}${exact[1]}`,
  };
};

/** @param {number} ms */
export const exactTime = (ms) => inUnits(TIMES, ms);

/** @param {number} bytes */
export const exactSize = (bytes) => inUnits(SIZES, bytes);
