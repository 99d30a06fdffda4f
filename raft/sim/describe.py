"""Formats messages, entries and configurations for the lab and for simulation traces."""

from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    CommitTo,
    Envelope,
    Heartbeat,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteResponse,
    Vote,
    VoteResponse,
)
from raft.types import CONFIG, NOOP, Configuration, Entry


def describe_configuration(configuration: Configuration) -> str:
    text = f"voters={_list(configuration.voters)}"
    if configuration.voters_outgoing:
        text += f" outgoing={_list(configuration.voters_outgoing)}"
    if configuration.learners:
        text += f" learners={_list(configuration.learners)}"
    if configuration.learners_next:
        text += f" learners_next={_list(configuration.learners_next)}"
    return text


def describe_entries(entries: list[Entry]) -> str:
    """Format each entry as [index@term data]."""
    names = {NOOP: " noop", CONFIG: " config"}
    return " ".join(
        f"[{entry.index}@{entry.term}{names.get(entry.kind, ' ' + describe_data(entry.data))}]"
        for entry in entries
    )


def describe_data(data: bytes) -> str:
    text = data.decode(errors="replace")
    return text if text.isprintable() else f"{len(data)} bytes"


def describe_envelope(envelope: Envelope, *, complete: bool = False) -> str:
    """Format a message as one line, including read and proposal fields if `complete` is true."""
    name = type(envelope.message).__name__
    details = _details(envelope.message)
    text = f"{envelope.sender:x} -> {envelope.recipient:x} T{envelope.term} {name}"
    if complete and (not details or isinstance(envelope.message, Heartbeat)):
        return text.removesuffix(name) + str(envelope.message)
    return f"{text} {details}" if details else text


def _list(ids: tuple[int, ...]) -> str:
    return ",".join(f"{server_id:x}" for server_id in ids)


def _details(message: Message) -> str:
    match message:
        case PreVote(last_index, last_term):
            return f"last={last_index}@{last_term}"
        case Vote(last_index, last_term, transfer):
            return f"last={last_index}@{last_term}" + (" transfer" if transfer else "")
        case VoteResponse(granted, index, term) | PreVoteResponse(granted, index, term):
            return f"{'granted' if granted else 'refused'} commit={index}@{term}"
        case Append(prev_index, prev_term, commit, entries):
            text = f"prev={prev_index}@{prev_term} commit={commit}"
            return f"{text} {describe_entries(entries)}" if entries else text
        case AppendResponse(match_index):
            return f"match={match_index}"
        case AppendReject(rejected_index, hint_index, hint_term):
            return f"prev={rejected_index} hint={hint_index}@{hint_term}"
        case InstallSnapshot(meta):
            return f"{meta.id}"
        case CommitTo(commit):
            return f"{commit}"
        case Heartbeat(commit):
            return f"commit={commit}"
        case _:
            return ""
