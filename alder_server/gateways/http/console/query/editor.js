// The SQL editor, with completion from the live catalog.
import { catalog, columnsOf, language, quoting } from "../shared/catalog.js";
import * as cm from "../vendor/editor.js";

const dialect = cm.SQLDialect.define({
  keywords:
    "alert all alter analyze and anti as asc asof between by cancel case cast create cross delete desc describe " +
    "diff distinct drop else end except execute exists explain filter from full group having ilike " +
    "in inner insert intersect interval into is join lateral left like limit not nulls of offset on or order " +
    "over partition pivot qualify queries query recursive right select semi set show summarize " +
    "tables then try_cast union unpivot update using values view views when where window with",
  types: "bigint blob boolean date decimal double integer json timestamp timestamptz varchar",
});

const highlighting = cm.HighlightStyle.define([
  { tag: cm.tags.keyword, color: "var(--keyword)" },
  { tag: cm.tags.string, color: "var(--accent)" },
  { tag: [cm.tags.number, cm.tags.bool, cm.tags.null, cm.tags.typeName], color: "var(--warn)" },
  { tag: cm.tags.comment, color: "var(--muted)", fontStyle: "italic" },
]);

const theme = cm.EditorView.theme({
  "&": { maxHeight: "35vh" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "13.5px/1.6 var(--mono)", overflow: "auto" },
  ".cm-content": { minHeight: "108px", padding: "10px 0", caretColor: "var(--text)" },
  ".cm-gutters": { background: "none", border: "none", color: "var(--muted)", padding: "0 6px" },
  ".cm-placeholder": { color: "var(--muted)" },
  ".cm-tooltip": { background: "var(--surface)", border: "1px solid var(--border)", boxShadow: "var(--shadow)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { font: "13px var(--mono)", maxHeight: "15em" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { display: "flex", padding: "5px 10px" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--tint)", color: "var(--accent)" },
  ".cm-completionDetail": { marginLeft: "auto", paddingLeft: "2em", color: "var(--muted)", fontStyle: "normal" },
});

async function complete(context) {
  const typed = context.matchBefore(/[\p{L}\d_.]*/u);
  if ((!typed.text && !context.explicit) || /^\d/.test(typed.text)) return null;
  const [names, { functions }, quote] = await Promise.all([catalog(), language(), quoting()]);
  const options = (labels, detail) => labels.map((label) => ({ label, detail, apply: quote(label) }));
  const collections = names.collections.map(({ name }) => name);
  const tables = [...options(collections, "collection"), ...options(names.views, "view")];
  const before = context.state.sliceDoc(0, typed.from);
  const found = (list, from = typed.from) => ({ from, options: list, validFor: /^[\p{L}\d_]*$/u });
  if (/\b(from|join|describe)\s+$/i.test(before)) return found(tables);
  if (/\bexecute\s+$/i.test(before)) return found(options(names.saved_queries, "saved query"));

  const written = new Set(context.state.doc.toString().toLowerCase().match(/\w+/g));
  const named = tables.filter(({ label }) => written.has(label.toLowerCase()));
  const asked = (named.length ? named : tables.slice(0, 5)).map(({ label }) => columnsOf(label));
  const columns = (await Promise.allSettled(asked))
    .flatMap(({ value }) => value ?? [])
    .map(({ name, type, sql }) => ({ label: name, detail: type.toLowerCase(), apply: sql, boost: 9 }));
  const head = typed.text.slice(0, typed.text.indexOf(".") + 1);
  if (!head) {
    const calls = functions.map((label) => ({ label, detail: "function", boost: -9 }));
    return found([...columns, ...tables, ...calls]);
  }
  // The part before the first dot is a table name or alias, unless it starts a field path.
  const isPath = columns.some(({ label }) => label.startsWith(head));
  return found(columns, typed.from + (isPath ? 0 : head.length));
}

// The editor keeps the `text` of the tab that it shows up to date.
export function createEditor(host, tab, onRun, onEdit) {
  const names = cm.ifNotIn(["String", "QuotedIdentifier", "LineComment", "BlockComment"], (context) =>
    complete(context).catch(() => null),
  );
  const run = () => {
    cm.closeCompletion(view);
    onRun();
    return true;
  };
  const extensions = [
    cm.keymap.of([
      { key: "Mod-Enter", run },
      { key: "Ctrl-Enter", run },
      { key: "Tab", run: cm.acceptCompletion },
      // Enter never accepts a completion, which would replace an alias at the end of a line.
      ...cm.completionKeymap.filter(({ key }) => key !== "Enter"),
      ...cm.defaultKeymap,
      ...cm.historyKeymap,
    ]),
    cm.autocompletion({
      override: [names, cm.keywordCompletionSource(dialect, true)],
      icons: false,
      defaultKeymap: false,
      interactionDelay: 0,
    }),
    cm.history(),
    cm.lineNumbers(),
    cm.bracketMatching(),
    cm.placeholder("Write SQL, or pick a suggested query below"),
    cm.syntaxHighlighting(highlighting),
    cm.EditorView.lineWrapping,
    cm.EditorView.contentAttributes.of({ "aria-label": "SQL" }),
    cm.EditorView.updateListener.of(({ docChanged, state }) => {
      if (!docChanged) return;
      tab.text = state.doc.toString();
      onEdit();
    }),
    dialect,
    theme,
  ];
  // In a shadow root CodeMirror needs no <style> element, which the page's policy forbids.
  const view = new cm.EditorView({ parent: host.attachShadow({ mode: "open" }), doc: tab.text, extensions });
  const EditorState = view.state.constructor;
  return {
    focus: () => view.focus(),
    // Each tab has its own selection and undo history.
    show(next) {
      tab.editorState = view.state;
      tab = next;
      view.setState(tab.editorState ?? EditorState.create({ doc: tab.text, extensions }));
    },
    set: (insert) => view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert } }),
    insert(text) {
      view.dispatch(view.state.replaceSelection(text));
      view.focus();
    },
    // The selected text, or all text if nothing is selected.
    statement() {
      const { from, to } = view.state.selection.main;
      return (view.state.sliceDoc(from, to) || view.state.doc.toString()).trim();
    },
  };
}
