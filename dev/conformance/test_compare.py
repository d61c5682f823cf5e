"""Tests each check and tolerance of `compare.py`, without agents or a simulator.

Run them with `python3 dev/conformance/test_compare.py`. The limits are written out as numbers, so
that a test fails when one of them changes.
"""

import unittest
from types import SimpleNamespace

from compare import Prediction
from traces import Entry, Layer, Trace

FIRST_AND_LAST = ("first", "last")


def event(at, change="failed", *, layer=Layer.LIST, host="a", subject="b"):
    return Entry(at, layer, host, subject, change)


class FakeSimulator:
    """Has steps at 10, 20 and 41 s. Seeds beyond the end of a list repeat its last element."""

    def __init__(self, timelines=((),), views=({},)):
        self.timelines, self.final_views = timelines, views
        self.scenario = SimpleNamespace(
            steps=[
                SimpleNamespace(at=41.0, repetition=0),
                SimpleNamespace(at=20.0, repetition=0),
                SimpleNamespace(at=10.0, repetition=0),
                SimpleNamespace(at=30.0, repetition=1),
            ]
        )
        self.seeds = []

    def entries(self, seed):
        if seed > 1000:
            raise AssertionError("the search for a seed does not end")
        self.seeds.append(seed)
        return self.timelines[min(seed, len(self.timelines) - 1)]

    def views(self, seed):
        return self.final_views[min(seed, len(self.final_views) - 1)]


def compare(real, *timelines):
    """Returns the differences between real events and the events of each seed."""
    return Prediction(FakeSimulator(timelines)).differences(Trace(real))


def outcome(real, simulated, when="list after 10s", place="a:b"):
    return f"outcome: {when}: real [{real}], simulated [{simulated}] at {place} (1 in all)"


def timing(which, real, span, seeds=200, when="list after 10s"):
    return f"time: {when}, {which}: real {real}, simulated {span} in {seeds} seeds"


class TableTest(unittest.TestCase):
    def assert_table(self, table):
        """Checks rows of a name, the found value and the expected one."""
        for name, found, expected in table:
            with self.subTest(name):
                self.assertEqual(found, expected)


class Outcomes(TableTest):
    def test_events_must_match(self):
        failed, joined = event(12), event(12, "join")
        self.assert_table(
            [
                ("no events", compare([], []), []),
                ("the same event", compare([failed], [failed]), []),
                ("missing", compare([], [failed]), [outcome("", "failed")]),
                ("extra", compare([failed], []), [outcome("failed", "")]),
                ("another change", compare([joined], [failed]), [outcome("join", "failed")]),
                (
                    "duplicated",
                    compare([failed, failed], [failed]),
                    [outcome("failed; failed", "failed")],
                ),
                (
                    "reordered",
                    compare([joined, failed], [failed, joined]),
                    [outcome("join; failed", "failed; join")],
                ),
            ]
        )

    def test_an_event_in_another_place_is_both_missing_and_extra(self):
        for name, real, extra in [
            ("host", event(12, host="c"), outcome("failed", "", place="c:b")),
            ("subject", event(12, subject="c"), outcome("failed", "", place="a:c")),
            ("layer", event(12, layer=Layer.HEARD), outcome("failed", "", "heard after 10s")),
            ("step", event(22), outcome("failed", "", "list after 20s")),
        ]:
            with self.subTest(name):
                self.assertCountEqual(compare([real], [event(12)]), [outcome("", "failed"), extra])

    def test_an_event_belongs_to_the_last_step_before_it(self):
        self.assert_table(
            (name, compare([event(at)], []), [outcome("failed", "", f"list after {step}s")])
            for name, at, step in [
                ("at the start", 0, 0),
                ("just before a step", 10 - 1e-8, 0),
                ("a rounding error before a step", 10 - 1e-10, 10),
                ("at a step", 10, 10),
                ("after a repetition of a step", 31, 20),
                ("after the last step", 42, 41),
            ]
        )

    def test_one_seed_is_enough_for_each_outcome(self):
        on_a, on_c = event(12), event(12, host="c")
        self.assert_table(
            [
                ("only a later seed has it", compare([on_a], [], [on_a], []), []),
                ("only a later seed lacks it", compare([], [on_a], [], [on_a]), []),
                ("only the first seed lacks it", compare([], [], [on_a]), []),
                ("no seed has both", compare([on_a, on_c], [on_a], [on_c]), []),
                ("order between hosts", compare([on_c, on_a], [on_a, on_c]), []),
            ]
        )

    def test_final_views_must_match(self):
        def views(real, *seeds):
            return Prediction(FakeSimulator(views=seeds)).differences(Trace(views=real))

        def differs(real, simulated, place="a:b"):
            return [outcome(real, simulated, "final view", place)]

        alive, left = {"a": {"b": "alive"}}, {"a": {"b": "left"}}
        two_members, two_hosts = {"a": {"b": "alive", "c": "left"}}, alive | {"c": {"b": "left"}}
        self.assert_table(
            [
                ("the same", views(alive, alive), []),
                ("another status", views(left, alive), differs("left", "alive")),
                ("missing member", views(alive, two_members), differs("", "left", "a:c")),
                ("extra member", views(two_members, alive), differs("left", "", "a:c")),
                ("missing host", views(alive, two_hosts), differs("", "left", "c:b")),
                ("extra host", views(two_hosts, alive), differs("left", "", "c:b")),
                ("a later seed", views(left, alive, left), []),
            ]
        )


class Times(TableTest):
    def test_an_event_may_be_half_a_second_outside_the_range_of_the_seeds(self):
        def at(time):
            return compare([event(time)], [event(14)], [event(12)], [event(13)])

        def differs(real):
            return [timing(f"{it} failed", real, "2.0 to 4.0") for it in FIRST_AND_LAST]

        self.assert_table(
            [
                ("early", at(11.499), differs("1.5")),
                ("at the early limit", at(11.5), []),
                ("between seeds", at(13), []),
                ("at the late limit", at(14.5), []),
                ("late", at(14.501), differs("4.5")),
            ]
        )

    def test_a_time_in_a_gap_between_seeds_agrees(self):
        self.assertEqual(compare([event(15)], [event(11)], [event(19)]), [])

    def test_only_the_first_and_the_last_host_are_timed(self):
        def on_hosts(*times):
            return [event(at, host=host) for at, host in zip(times, "acd", strict=True)]

        def at(*times):
            return compare(on_hosts(*times), on_hosts(12, 14, 16))

        self.assert_table(
            [
                ("first", at(11, 14, 16), [timing("first failed", "1.0", "2.0 to 2.0")]),
                ("middle", at(12, 15, 16), []),
                ("last", at(12, 14, 17), [timing("last failed", "7.0", "6.0 to 6.0")]),
            ]
        )

    def test_each_change_step_and_layer_is_timed_separately(self):
        for name, middle, what, when in [
            ("change", event(14, "join"), "join", "list after 10s"),
            ("layer", event(14, layer=Layer.HEARD), "failed", "heard after 10s"),
            ("step", event(4), "failed", "list after 0s"),
        ]:
            with self.subTest(name):
                late = middle._replace(at=middle.at + 1)
                self.assertEqual(
                    compare([event(12), late, event(16)], [event(12), middle, event(16)]),
                    [
                        timing(f"{it} {what}", "5.0", "4.0 to 4.0", when=when)
                        for it in FIRST_AND_LAST
                    ],
                )

    def test_seeds_without_the_event_do_not_widen_the_range(self):
        self.assertEqual(
            compare([event(11)], [], [event(14)], []),
            [timing(f"{it} failed", "1.0", "4.0 to 4.0", seeds=1) for it in FIRST_AND_LAST],
        )


class Layers(TableTest):
    def test_all_layers_are_timed(self):
        for layer in Layer:
            with self.subTest(layer):
                lines = compare([event(15, layer=layer)], [event(12, layer=layer)])
                self.assertEqual([it.split(":")[0] for it in lines], ["time", "time"])

    def test_only_replies_may_cross_a_step(self):
        def crosses(layer):
            return compare([event(21, layer=layer)], [event(19, layer=layer)]) == []

        self.assertEqual({it for it in Layer if crosses(it)}, {Layer.REPLY})

    def test_their_sequence_over_the_whole_run_must_still_match(self):
        real = [event(12, "x", layer=Layer.REPLY)]
        self.assertEqual(
            compare(real, [*real, event(22, "y", layer=Layer.REPLY)]),
            [outcome("x", "x; y", "reply in all")],
        )

    def test_a_reply_is_timed_by_its_command_whatever_its_result(self):
        def reply(at, result):
            return [event(at, result, layer=Layer.REPLY, subject="join")]

        when = "reply after 10s"
        self.assertEqual(
            compare(reply(15, "done"), reply(12, "refused")),
            [outcome("done", "refused", "reply in all", "a:join")]
            + [timing(f"{it} join", "5.0", "2.0 to 2.0", when=when) for it in FIRST_AND_LAST],
        )


class SeedSearch(TableTest):
    def test_a_difference_counts_after_200_seeds(self):
        def first_in_seed(seed):
            return compare([event(12)], *[[]] * seed, [event(12)])

        self.assert_table(
            [
                ("the last seed", first_in_seed(199), []),
                ("one seed later", first_in_seed(200), [outcome("failed", "")]),
            ]
        )

    def test_a_time_that_no_seed_has_is_skipped_after_20_seeds(self):
        # Every seed has the outcome of this reply, but only the last one has it in the same step.
        def first_in_seed(seed):
            real, before, late = ([event(at, layer=Layer.REPLY)] for at in (21, 19, 25))
            return len(compare(real, *[before] * seed, late))

        self.assert_table(
            [("the last seed", first_in_seed(19), 2), ("one seed later", first_in_seed(20), 0)]
        )

    def test_only_the_needed_seeds_are_simulated_and_each_only_once(self):
        simulator = FakeSimulator([[event(12)], [event(14)], [event(16)], []])
        prediction = Prediction(simulator)
        for at, seeds in [(12, [0]), (16, [0, 1, 2]), (14, [0, 1, 2])]:
            with self.subTest(at=at):
                self.assertEqual(prediction.differences(Trace([event(at)])), [])
                self.assertEqual(simulator.seeds, seeds)

    def test_the_search_ends_when_different_seeds_have_all_times(self):
        one, other = event(12), event(12, "join", host="c")
        simulator = FakeSimulator([[one], [other]])
        self.assertEqual(Prediction(simulator).differences(Trace([one, other])), [])
        self.assertEqual(simulator.seeds, [0, 1])


class Report(TableTest):
    def test_equal_differences_share_a_line_with_three_examples(self):
        def on(hosts):
            return compare([event(12, host=it) for it in hosts], [])

        line = "outcome: list after 10s: real [failed], simulated [] at a:b, c:b, d:b"
        self.assert_table(
            [
                ("three", on("dca"), [f"{line} (3 in all)"]),
                ("more", on("hgfedca"), [f"{line} (7 in all)"]),
            ]
        )

    def test_the_two_most_common_outcomes_are_shown(self):
        seeds = [[event(12, it)] for it in ("rare", "leave", "leave", "reap")]
        line = "outcome: list after 10s: real [], simulated [leave] or [reap] at a:b (1 in all)"
        self.assertEqual(compare([], *seeds), [line])

    def test_differences_of_events_and_views_are_both_reported(self):
        real = Trace([event(12)], {"a": {"b": "failed"}})
        self.assertEqual(
            Prediction(FakeSimulator()).differences(real),
            [outcome("failed", ""), outcome("failed", "", "final view")],
        )


if __name__ == "__main__":
    unittest.main()
