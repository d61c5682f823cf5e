// What the editor uses of the report's scripts in `sim/page/src/`. Nodes are indices into `names`, and
// times are milliseconds.

declare const data: { end: number; findings: unknown[] };
declare const names: string[];
declare const count: number;
/** The changes of all views and processes. */
declare const flow: { length: number; at: Float64Array; node: Uint16Array; of: Uint16Array; state: Uint8Array };
declare const story: undefined | { at: number; kind: string; text: string }[];
declare const STATES: string[];
declare const DOWN: number, FROZEN: number;

declare class Beliefs {
  /** The index in `flow` of the next change. */
  next: number;
  /** An index into `STATES` for each observer and member. */
  state: Uint8Array;
  since: Float64Array;
  process: Uint8Array;
  step(): void;
}

/** The views at `time`. */
declare const beliefs: Beliefs;
declare const time: number;
/** The observer and the member of the chosen cell. */
declare let pinned: [number, number] | null;
declare let speed: number;
/** Not 0 while the report plays. */
declare const playing: number;

declare function show(report: object): void;
declare function setTime(time: number): void;
declare function pauseOnPress(list: HTMLElement): void;
declare function hasView(beliefs: Beliefs, node: number): boolean;
declare function nameAt(node: number, time: number): string;
declare function labels(pen: CanvasRenderingContext2D, room: number): string[];
declare function clock(time: number): string;
declare function clamp(value: number, low: number, high: number): number;
declare function make(tag: string, text?: string, className?: string): HTMLElement;
declare function xOf(time: number, width: number): number;
declare function timeOf(x: number, width: number): number;
declare function barAt(x: number, y: number): undefined | { bar: { from: number; text: string } };
