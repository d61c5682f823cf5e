// A walk through the page of a real incident.

say("badge", text("verdict"));
say("faults", [...document.querySelectorAll("#findings button")].map((button) => button.lastChild.textContent.split(",")[0]).join("; "));
say("bars", data.bars.map((bar) => bar.lane).join());
say("begin", text("time").slice(0, 7));
say("cause", document.querySelector("#cause").lastChild.lastChild.textContent);
mouse("matrix", "click", ...cell(4, 0));
say("unrecorded", text("belief").slice(15));
const lost = () => shown.filter((entry) => entry.kind === "lost").length;
say("lost", lost());
document.getElementById("lost").click();
say("lost on request", lost() > 10);
