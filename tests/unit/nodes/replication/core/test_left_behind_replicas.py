"""What a replica remembers of those without which its log was continued."""

from common.alerts.rules import TOPIC
from common.ids import last_id
from common.protocol.replication import CUTOFF, Lineage, Record
from nodes.replication.core import left_behind_replicas


def test_founders_take_the_latest_lineage_and_pass_over_just_the_absent():
    latest = Lineage(term=7, written_term=3, passed_over=(("back", 2), ("away", 2)))
    founded = left_behind_replicas.of_founders([Lineage(term=5, written_term=5), latest], ["away", "new"], records=9)

    assert Lineage(term=7, written_term=5, records=9, passed_over=(("away", 2), ("new", 7))) == founded


def test_a_joiner_takes_the_term_of_an_idle_set_only():
    idle = Lineage(term=7, written_term=6, passed_over=(("away", 2),))

    assert idle == left_behind_replicas.of_joiner([Lineage(term=5), idle])
    assert Lineage(passed_over=idle.passed_over) == left_behind_replicas.of_joiner([idle._replace(written_term=7)])


def test_a_lineage_is_empty_once_it_has_the_records_of_all_that_it_passed_over():
    lineage = Lineage(term=7, passed_over=(("a", 2), ("b", 3)))

    assert Lineage(term=7, passed_over=(("b", 3),)) == left_behind_replicas.reunited(lineage, ["a"])
    assert Lineage() == left_behind_replicas.reunited(lineage, ["a", "b"])


def test_one_message_of_a_client_is_no_bookkeeping():
    message = Record(1, last_id(1), "text")
    bookkeeping = [message._replace(topic=TOPIC), message._replace(term=CUTOFF)]

    assert left_behind_replicas.is_bookkeeping(bookkeeping)
    assert not left_behind_replicas.is_bookkeeping([*bookkeeping, message])
