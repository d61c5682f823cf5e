// Typed access to the page's elements.

/**
 * @template {Element} T
 * @param {string} id
 * @param {new () => T} type
 * @returns {T}
 */
export function typed(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof type)) throw new Error(`the page has no ${type.name} #${id}`);
  return found;
}

/** @param {string} id @returns {HTMLElement} */
export const part = (id) => typed(id, HTMLElement);

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {...(Node | string)} children
 * @returns {SVGElement}
 */
export function shape(tag, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, String(value));
  made.append(...children);
  return made;
}

/**
 * Shows a text in an element, or hides the element if there is none.
 * @param {string} id
 * @param {string} text
 */
export function tell(id, text) {
  if (part(id).textContent !== text) part(id).textContent = text;
  part(id).hidden = text === "";
}

/**
 * Greys out a button. Unlike `disabled`, this lets it keep the keyboard's focus.
 * @param {string} id
 * @param {boolean} isEnabled
 */
export function enable(id, isEnabled) {
  part(id).setAttribute("aria-disabled", String(!isEnabled));
}

const pen = /** @type {CanvasRenderingContext2D} */ (document.createElement("canvas").getContext("2d"));
pen.font = "11px system-ui, sans-serif";

/**
 * Returns the nodes' names, shortened to a width in pixels.
 * @param {number} room
 * @returns {string[]}
 */
export function shortNames(room) {
  const short = labels(pen, Math.floor(room));
  // The rest of a word that was cut only distracts, unless it tells two names apart.
  const whole = short.map((name) => name.replace(/^…[^-_.]{0,3}[-_.](?=.{6})/, "…"));
  return new Set(whole).size === new Set(short).size ? whole : short;
}

/**
 * Leaves out a long list of nodes from a cause, which names the scenario's line anyway.
 * @param {string} cause
 * @returns {string}
 */
export const briefCause = (cause) => cause.replace(/^((?:because of )?\S+) .{40,} (\(line \d+\))/, "$1 … $2");

/** @param {string[]} texts @returns {number} */
export const widest = (texts) => Math.max(0, ...texts.map((text) => pen.measureText(text).width));
