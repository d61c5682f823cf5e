//! The variant of `Error` that each failure has. The compiler does not notice if a failure moves to
//! another variant, but a program's error handling does.

use std::time::Duration;

use villein::{Agent, Error, Question};

const ANY_PORT: &str = "127.0.0.1:0";

macro_rules! fails {
    ($result:expr, $variant:pat) => {
        match $result.map(drop) {
            Err($variant) => {}
            other => panic!("expected {}, got {other:?}", stringify!($variant)),
        }
    };
}

#[test]
fn failures_have_their_variants() -> Result<(), Error> {
    let builder = || Agent::builder("b").bind(ANY_PORT);
    let agent = Agent::builder("a").bind(ANY_PORT).start()?;
    let taken = agent.addr();

    fails!(builder().bind(taken).start(), Error::AddressInUse(_));
    fails!(builder().bind("127.0.0.1:99999").start(), Error::Start(_));
    fails!(builder().setting("nonsense", 1).start(), Error::Start(_));
    fails!(builder().key("too short").start(), Error::Start(_));
    fails!(builder().tag("a", vec![b'x'; 600]).start(), Error::Start(_));
    fails!(builder().label("x".repeat(300)).start(), Error::Start(_));
    fails!(builder().join(["127.0.0.1:port"]).start(), Error::Start(_));
    fails!(Agent::builder("").bind(ANY_PORT).start(), Error::Start(_));

    fails!(agent.event("big", vec![0; 600]).wait(), Error::TooLong(_));
    fails!(agent.event("big", vec![0; 500]).wait(), Error::TooLong(_));
    fails!(
        agent.set_tag("a", vec![b'x'; 600]).wait(),
        Error::TooLong(_)
    );
    let question = Question::new("big").payload(vec![0; 2000]);
    fails!(agent.query(question).wait(), Error::TooLong(_));

    fails!(agent.query("_serf_conflict").wait(), Error::Refused(_));
    fails!(agent.rejoin().wait(), Error::Refused(_));
    fails!(agent.keys().install("too short").wait(), Error::Refused(_));

    let gone = builder().crash_on_drop().start()?.addr();
    fails!(agent.join([gone]).wait(), Error::Join(_));
    fails!(agent.joined(Duration::ZERO).wait(), Error::Join(_));
    fails!(agent.join(vec![gone; 2000]).wait(), Error::Busy);

    agent.leave().wait()?;
    fails!(agent.join([gone]).wait(), Error::Refused(_));
    let events = agent.events();
    agent.stop();
    for _ in events {}
    fails!(agent.event("late", "").wait(), Error::Ended);
    Ok(())
}
