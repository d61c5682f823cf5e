// Calls to `sim serve`.

/** A call that has failed. */
export class Refusal extends Error {
  /**
   * @param {string} message
   * @param {number | null} line The line of the scenario that is at fault.
   */
  constructor(message, line) {
    super(message);
    this.line = line;
  }
}

/**
 * Sends a `Call` of `serve/mod.rs`, and returns its result.
 * @template T
 * @param {string} name
 * @param {object} [fields]
 * @returns {Promise<T>}
 */
export async function call(name, fields) {
  const body = JSON.stringify({ call: name, ...fields });
  let response, result;
  try {
    response = await fetch("call", { method: "POST", body });
    result = await response.json();
  } catch {
    throw new Refusal("sim serve does not answer. Copy the text if you want to keep it.", null);
  }
  if (!response.ok) throw new Refusal(result.error, result.line);
  return result;
}

/** @param {unknown} error @returns {Refusal} */
export const asRefusal = (error) => (error instanceof Refusal ? error : new Refusal(String(error), null));

/** Runs of one kind. The server cancels one when it gets the next. */
export class Series {
  #series = crypto.randomUUID();
  #number = 0;
  /** The number of the last cancellation. */
  #cancelled = 0;

  constructor() {
    addEventListener("pagehide", () => this.cancel());
  }

  /** Stops the last run, with a newer one that has no text. A beacon outlives its page. */
  cancel() {
    if (this.#number === this.#cancelled) return;
    navigator.sendBeacon("call", JSON.stringify({ call: "run", text: "", job: this.next() }));
    this.#cancelled = this.#number;
  }

  /** @returns {{series: string, number: number}} */
  next() {
    return { series: this.#series, number: ++this.#number };
  }

  /** @param {{number: number}} job @returns {boolean} */
  isNewest(job) {
    return job.number === this.#number;
  }
}
