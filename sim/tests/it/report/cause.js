// From the first mistake of a run to its packet and its fault.

const buttons = () => [...document.querySelectorAll("#cause button")];
const words = (button) => button.lastChild.textContent;
say("opens at the first report", time === entries.find((entry) => entry.kind === "failed").at);
say("cell", text("belief").replace(/^at \S+ \S+ /, "").replace(/ \(.*/, ""));
say("packet", words(buttons()[0]).replace(/from \S+/, "from X"));
say("fault", words(buttons()[1]));
buttons()[1].focus();
buttons()[1].click();
say("fault begins", text("time"));
say("stays", buttons().length);
mouse("matrix", "mousemove", ...cell(0, 1));
say("alive", buttons().length);
