// The y axis of a chart.

import { h } from './dom.js';

/**
 * Returns a round value at or above `highest`, whose half is round too.
 * @type {(highest: number, isBytes: boolean) => number}
 */
export const axisTop = (highest, isBytes) => {
  if (isBytes) return 2 ** Math.ceil(Math.log2(Math.max(1024, highest)));
  if (highest <= 2) return 2;
  const power = 10 ** Math.floor(Math.log10(highest));
  return power * ([1, 2, 4, 6, 8].find((step) => step * power >= highest) ?? 10);
};

/**
 * Draws the labels of the top, the middle and the bottom. They stand beside the drawing, because
 * text within it would be stretched with it.
 * @type {(top: number, isMirrored: boolean, unit: (value: number) => string) => Node}
 */
export const axisLabels = (top, isMirrored, unit) =>
  h(
    'div',
    { class: 'scale', 'aria-hidden': 'true' },
    (isMirrored ? [top, 0, top] : [top, top / 2, 0]).map((value) =>
      h('span', {}, value ? unit(value).replace(/\.0\b/, '') : '0'),
    ),
  );
