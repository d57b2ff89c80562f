// Opens a dialog for a file that is dropped on the page, or chosen with the header's button.
import { byId, h, showDialog, toast } from "../shared/dom.js";
import { uploadForm } from "./form.js";

const picker = h("input", { type: "file" });
const hint = h("div", { class: "upload-hint", hidden: true }, "Drop a file to preview and load it");
let current;

function open(files) {
  if (byId("login").open || !files.length) return;
  if (files.length > 1) return toast("Drop one file at a time.");
  if (current?.isLoading()) return toast("Another file is still loading.");
  current?.dialog.close();
  const dialog = showDialog(`Load ${files[0].name}`);
  dialog.classList.add("upload");
  // A stray click beside the dialog must not cancel a load.
  dialog.setAttribute("closedby", "closerequest");
  current = { dialog, isLoading: uploadForm(dialog, files[0]) };
}

let entered;
function onDrag(event) {
  if (!event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault();
  event.stopPropagation();
  const [target] = event.composedPath();
  // The pointer enters the next element before it leaves the previous one.
  if (event.type === "dragleave") hint.hidden = target === entered;
  else [entered, hint.hidden] = [target, event.type === "drop"];
  if (event.type === "drop") open(event.dataTransfer.files);
}

// Capturing keeps the file from the editor, which would insert it as text.
for (const type of ["dragenter", "dragover", "dragleave", "drop"]) addEventListener(type, onDrag, { capture: true });
document.body.append(hint);
byId("load-file").onclick = () => picker.click();
picker.onchange = () => {
  open(picker.files);
  picker.value = ""; // Otherwise choosing the same file again would not count as a change.
};
