// One search: its histogram, events, top values and percentiles, which are all read at the same positions.
import { query, warningsOf } from "../shared/api.js";
import { pinOf } from "../shared/links.js";
import { timeOf } from "../shared/values.js";
import { eventsOf, fieldsOf, hasNumbers, sampledValues } from "./documents.js";
import { BY_LEVEL, SERIES_MAX, splitByValues } from "./series.js";
import { sourceOf } from "./source.js";
import { boundsSql, eventsSql, histogramSql, percentilesSql, scopeSql, settingsSql, splitValuesSql, valuesSql } from "./statements.js";
import { bucketsOf, rangeOf, widthFor } from "./time.js";

export const PAGE = 200;
export const EVENTS_MAX = 2000;
const UNIQUE_SHARE = 0.9;
// Exact percentiles need all values in one process. Estimates are merged from the shards.
const EXACT_EVENTS_MAX = 100_000;

// The parts of a search appear as its properties, and `onChange` is called after each.
export class Search {
  warnings = new Set();
  // By path: {rows} or {error}.
  values = new Map();
  // By path: {row, isEstimate} or {error}.
  percentiles = new Map();
  begun = performance.now();
  // By path: a split (see series.js) or {error}.
  #splits = new Map();
  #all = new AbortController();
  #requests = new Map();
  #pending = 0;
  #state;
  #onChange;

  // `source` saves looking up the table again.
  constructor(state, onChange, source) {
    [this.#state, this.#onChange, this.source] = [state, onChange, source];
    this.#attempt(() => this.#prepare(), this.#all.signal);
  }

  get isBusy() {
    return this.#pending > 0;
  }

  // The server cancels a query when its request is aborted.
  abort() {
    this.#all.abort();
  }

  async #attempt(work, signal, onError) {
    if (!this.#pending++) this.begun = performance.now();
    try {
      await work();
      this.need(this.#state);
    } catch (error) {
      if (!signal.aborted && onError) onError(error);
      else if (!signal.aborted) {
        this.error = error;
        this.abort();
      }
    }
    this.#pending--;
    this.elapsedMs = performance.now() - this.begun;
    this.#onChange(this);
  }

  async #prepare() {
    const [state, { signal }] = [this.#state, this.#all];
    this.source = await (this.source ?? sourceOf(state.table, signal));
    if (!this.source) return;
    const { times } = this.source;
    [this.zone, this.settings] = [state.zone, settingsSql(state)];
    if (state.time && !times.has(state.time)) throw new Error(`${this.source.name} has no time field ${state.time}.`);
    this.timeField = state.time || times.keys().next().value;
    this.time = times.get(this.timeField);
    const boundsAt = (settings, pin) => query(settings + boundsSql(this.source, this.time), { signal, pin });
    let { columns, rows: [bounds], info } = await boundsAt(this.settings, state);
    this.pin = pinOf(info);
    if (this.zone && columns[0].type.match(/^TIMESTAMP(_\w+)?$/)) {
      // A view computes a time without a zone. It is local if it changes with the zone, else in UTC.
      const [inUtc] = (await boundsAt("", this.pin)).rows;
      this.time = inUtc.low === bounds.low && inUtc.high === bounds.high ? `timezone('UTC', ${this.time})` : `${this.time}::TIMESTAMPTZ`;
      [bounds] = (await boundsAt(this.settings, this.pin)).rows;
    }
    const range = this.time ? rangeOf(state, timeOf(bounds.now) + 1) : {};
    this.newest = timeOf(bounds.high);
    this.from = range.from ?? timeOf(bounds.low);
    this.to = range.to ?? this.newest + 1;
    this.width = this.from < this.to && widthFor(this.from, this.to, this.zone);
    this.scope = scopeSql(this.source, state, this.time, range);
    this.period = scopeSql(this.source, { zone: this.zone }, this.time, range);
    this.level = this.source.level;
  }

  // Starts the statements that a state needs, and cancels those that it no longer needs.
  need(state) {
    this.#state = state;
    if (!this.scope || this.#all.signal.aborted) return;
    const limit = Math.min(Math.max(parseInt(state.limit) || 0, PAGE), EVENTS_MAX);
    const isOldestFirst = Boolean(this.time) && state.order === "oldest";
    this.eventsSql = eventsSql(this.source, this.scope, this.time, limit, isOldestFirst);
    const wanted = new Map([[this.eventsSql, [(result) => this.#setEvents(result, limit, isOldestFirst)]], ...this.#histogramRequests()]);
    for (const field of this.fields?.filter((one) => this.counts(one)) ?? []) {
      const set = (found) => this.values.set(field.path, found);
      wanted.set(valuesSql(this.scope, field), [set, (error) => set({ error })]);
    }
    const isEstimate = this.total > EXACT_EVENTS_MAX;
    for (const field of this.fields?.filter((one) => this.total && this.hasPercentiles(one)) ?? []) {
      const set = (found) => this.percentiles.set(field.path, found);
      wanted.set(percentilesSql(this.scope, field, isEstimate), [({ rows: [row] }) => set({ row, isEstimate }), (error) => set({ error })]);
    }
    for (const [sql, request] of this.#requests) {
      if (wanted.has(sql)) continue;
      request.abort();
      this.#requests.delete(sql);
    }
    for (const [sql, handlers] of wanted) if (!this.#requests.has(sql)) this.#request(sql, ...handlers);
  }

  // The next statement for the histogram, as an entry of `wanted`. A split needs its top values first.
  #histogramRequests() {
    const path = this.width && this.#state.split;
    const chosen = path && this.#splits.get(path);
    const fail = (error) => this.#splits.set(path, { error });
    const field = path && this.splitFields.find((one) => one.path === path);
    const isByField = Boolean(chosen?.series);
    const split = isByField ? chosen : { ...BY_LEVEL, level: this.level };
    this.histogramSql = histogramSql(this.scope, this.time, this.width, split, this.zone);
    this.splitProblem = chosen?.error?.message;
    if (path && !chosen) {
      if (field) return [[splitValuesSql(this.scope, field, SERIES_MAX), [({ rows }) => this.#splits.set(path, splitByValues(field, rows)), fail]]];
      if (!this.fields) return []; // The events may reveal the field.
      this.splitProblem = "It is not a column, or it is inside a list.";
    }
    // A field that is only named like a level may have too many values to split by.
    const onError = isByField ? fail : this.level && (() => (this.level = undefined));
    return [[this.histogramSql, [(result) => this.#setHistogram(result, split), onError]]];
  }

  // The fields by which the histogram can be split.
  get splitFields() {
    const columns = new Set(this.source.fields.map(({ path }) => path));
    return [...this.source.fields, ...(this.fields ?? []).filter(({ path, sql }) => sql && !columns.has(path))];
  }

  hasPercentiles(field) {
    return Boolean(this.#state.open?.includes(field.path)) && hasNumbers(field, this.events);
  }

  // True if the server counts a field's values. That is needless if all events are here, and it is
  // slow and says little for a field such as an id, so the user must ask for that.
  counts({ path, sql, present }) {
    if (!sql || this.hasAll || !this.#state.open?.includes(path)) return false;
    const isUnique = present > PAGE / 2 && sampledValues(this.events, path).length > UNIQUE_SHARE * present;
    return !isUnique || Boolean(this.#state.count?.includes(path));
  }

  #request(sql, onResult, onError) {
    this.#requests.set(sql, new AbortController());
    const signal = AbortSignal.any([this.#all.signal, this.#requests.get(sql).signal]);
    const work = async () => {
      const result = await query(this.settings + sql, { signal, pin: this.pin });
      for (const text of warningsOf(result.info)) {
        // Explore's own statements do mean the system columns.
        const shadowed = /^(_\w+) means the system column/.exec(text)?.[1];
        if (!shadowed || this.#state.q?.includes(shadowed)) this.warnings.add(text);
      }
      onResult(result);
    };
    this.#attempt(work, signal, onError);
  }

  #setHistogram({ rows }, split) {
    this.split = split;
    this.total = rows.reduce((sum, { events }) => sum + events, 0);
    this.buckets = this.width ? bucketsOf(rows, this.from, this.to, this.width, split) : [];
  }

  #setEvents(result, limit, isOldestFirst) {
    this.firstEvents = isOldestFirst ? "oldest" : "newest";
    this.events = eventsOf(this.source, result, this.time);
    this.hasAll = this.events.length < limit;
    this.fields = fieldsOf(this.source, this.events);
  }
}
