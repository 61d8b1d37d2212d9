"""Shows that the ledger and the verdicts notice each fault. Needs no cluster."""

import unittest

from clients.ledger import Ledger
from pod_watch import Observation, Start
from steps import Expect, message_problems, pod_problems

ORDERLY = Expect()
CRASH = Expect(crash=True, outage=True)


class Messages(unittest.TestCase):
    def setUp(self):
        self.ledger = Ledger(senders=1, now=0)
        for _ in range(2):
            self.ledger.sent(0, now=0)

    def play(self, acknowledged, deliveries, now=1):
        for number in acknowledged:
            self.ledger.acknowledged(number)
        for number, stanza_id in deliveries:
            self.ledger.delivered(number, stanza_id, now)
        return self.ledger.close_tally(mark=2, now=now)

    def test_messages_delivered_once_and_in_order_pass(self):
        self.assertEqual(message_problems(self.play([0, 1], [(0, "a"), (1, "b")]), ORDERLY), [])

    def test_an_acknowledged_message_must_arrive_even_after_a_crash(self):
        self.assertEqual(message_problems(self.play([0, 1], [(1, "b")]), CRASH), ["1 lost messages"])

    def test_an_unacknowledged_message_need_not_arrive(self):
        self.assertEqual(message_problems(self.play([1], [(1, "b")]), CRASH), [])

    def test_a_second_stanza_id_is_a_duplicate_even_after_a_crash(self):
        self.assertEqual(message_problems(self.play([0], [(0, "a"), (0, "b")]), CRASH), ["1 duplicates"])

    def test_a_second_delivery_without_a_stanza_id_is_a_duplicate(self):
        self.assertEqual(message_problems(self.play([0], [(0, None), (0, None)]), CRASH), ["1 duplicates"])

    def test_a_redelivery_is_allowed_only_after_a_crash(self):
        tally = self.play([0], [(0, "a"), (0, "a")])
        self.assertEqual(message_problems(tally, CRASH), [])
        self.assertEqual(message_problems(tally, ORDERLY), ["1 redeliveries"])

    def test_reordering_is_found_when_the_acknowledgement_comes_last(self):
        self.ledger.delivered(1, "b", now=1)
        self.ledger.delivered(0, "a", now=1)
        self.assertEqual(message_problems(self.play([0, 1], []), CRASH), ["1 reordered messages"])

    def test_a_bounce_is_not_a_loss(self):
        self.ledger.bounced(0, "resource-constraint")
        self.assertEqual(message_problems(self.play([0], []), ORDERLY), ["1 bounces"])

    def test_a_pause_that_has_not_ended_counts(self):
        self.assertEqual(message_problems(self.play([], [], now=16), ORDERLY), ["a client received nothing for 16.0 s"])


class Pods(unittest.TestCase):
    def test_a_pod_has_ten_seconds_to_become_ready(self):
        self.assertEqual(pod_problems(Observation(2, [Start("pod", 100, 110)]), ORDERLY), [])
        self.assertEqual(len(pod_problems(Observation(2, [Start("pod", 100, 111)]), CRASH)), 1)

    def test_a_pod_that_never_became_ready_fails(self):
        self.assertEqual(len(pod_problems(Observation(2, [Start("pod", 100)]), ORDERLY)), 1)

    def test_a_second_unavailable_pod_fails(self):
        self.assertEqual(len(pod_problems(Observation(1), ORDERLY)), 1)

    def test_a_container_may_restart_only_after_a_crash(self):
        observation = Observation(2, restarted={"pod"})
        self.assertEqual(pod_problems(observation, CRASH), [])
        self.assertEqual(pod_problems(observation, ORDERLY), ["containers restarted in pod"])
