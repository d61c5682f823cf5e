// A run whose reply is not the expected one.

say("opens at the reply", Math.abs(time - entries.findLast((entry) => entry.kind === "reply").at) <= 10);
say("result", document.querySelector("#results td:last-child").textContent.replace("\n", " / "));
say("totals among the faults", /packets|streams|restores/.test(text("faults")));
document.querySelector("main").style = "display: block; width: 340px";
draw();
say("cut off", [...document.querySelectorAll("h2, #time, #results td, .entry span")].filter((it) => it.scrollWidth > it.clientWidth).length);
