say("distinct labels", new Set(labels(matrix.getContext("2d"), grid.top - 8)).size);
say("query", document.querySelector("#spreads .remark").textContent);
const failures = () => [...document.querySelectorAll(".entry.failed .who")].map((who) => who.textContent);
say("folded", failures().join(" / "));
element("unfold").click();
say("unfolded has more", failures().length > 1);
