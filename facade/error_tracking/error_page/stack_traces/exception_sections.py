"""Defines `TraceSection`, which collects the lines of one exception while a stack trace is being read.

A reader puts each line of a trace into a section, either as part of a frame or as one of its other lines. So no text is
lost, even if the reader does not understand it.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from msgspec.structs import replace

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Frame, Raised
from common.query.error_tracking.exceptions.from_text import LINE_CHARACTERS
from common.query.error_tracking.exceptions.identifying_stack_frame import is_of_application
from facade.error_tracking.error_page.schema import RaisedException, StackFrame

LINE_NUMBER = r"(?P<line>\d{1,9}+)(?!\d)"  # for the patterns of frames
ANY_LINE = ""  # a regular expression that matches every line
NO_LINE = "(?!)"  # a regular expression that never matches


@dataclass
class TraceSection:
    """One exception of a trace.

    Attributes:
        lines_above: the lines above its first frame.
        frames: the innermost first, once the section is complete.
        lines_below: the lines below its last frame so far.
    """

    type: str = ""
    message: str = ""
    lines_above: list[str] = field(default_factory=list)
    frames: list[StackFrame] = field(default_factory=list)
    lines_below: list[str] = field(default_factory=list)

    def add_line(self, line: str) -> None:
        """Keep a line that is not a frame: in `lines_above` until the first frame, and then in `lines_below`."""
        lines = self.lines_below if self.frames else self.lines_above
        lines.append(line)

    def add_frame(self, frame: StackFrame) -> None:
        """Append a stack frame. Any other lines that were read since the previous frame are kept in front of it."""
        if any(map(str.strip, self.lines_below)):
            self.frames.append(text_only_frame("\n".join(self.lines_below)))
        self.lines_below = []
        self.frames.append(frame)

    def continue_frame(self, line: str) -> None:
        """Add a line, such as one of source code, to the text of the last frame."""
        self.frames[-1] = replace(self.frames[-1], text=f"{self.frames[-1].text}\n{line}")

    def set_type_and_message(self, raised: Raised, *, until: str = NO_LINE) -> None:
        """Set this exception's type and message from `raised`, and extend the message to all its lines.

        `raised` has only the start of the message. The rest is taken from `lines_above`, up to the first line that
        matches the regular expression `until`.
        """
        self.type = raised.type
        self.message = raised.message

        # Find the line on which the message begins. A logger may repeat the message, so prefer a line that also has the
        # type, and among those the last.
        indices_with_message = [index for index, line in enumerate(self.lines_above) if raised.message in line]
        if not raised.message or not indices_with_message:
            return
        indices_with_type = [index for index in indices_with_message if raised.type in self.lines_above[index]]
        start = max(indices_with_type or indices_with_message)
        first_line = self.lines_above[start]

        # The parser saw only the first LINE_CHARACTERS of a long line, so restore the part that it cut off.
        is_long = len(first_line) > LINE_CHARACTERS
        if is_long and first_line[:LINE_CHARACTERS].rstrip().endswith(raised.message):
            self.message = first_line[first_line.index(raised.message) :]
        lines = [self.message]
        for line in self.lines_above[start + 1 :]:
            if re.search(until, line[:LINE_CHARACTERS]):
                break
            lines.append(line)
        self.message = "\n".join(lines).rstrip()

    def parse_exception(self, language_name: str) -> Raised:
        """Find the exception in this section's lines, using the parser of a language such as "java"."""
        language = LANGUAGES[language_name]
        text = "\n".join(self.lines_above + [frame.text for frame in self.frames])

        # The parser takes at most LINE_CHARACTERS of a line. A language may have its own way to shorten a longer one.
        lines = []
        for line in text.split("\n"):
            if language.shorten and len(line) > LINE_CHARACTERS:
                shortened = language.shorten(line, LINE_CHARACTERS)
            else:
                shortened = line[:LINE_CHARACTERS]
            lines.append(shortened.rstrip())
        return language.read(lines)

    def presented(self) -> RaisedException:
        """Convert this section to its form in a response. Its text consists of the lines above and below the frames."""
        text = "\n".join([*self.lines_above, *self.lines_below]).strip("\n")
        return RaisedException(self.type, self.message, self.frames, text)


def build_frame(path: str | None, function: str | None, line: str | int | None, text: str, language: str) -> StackFrame:
    """Build a frame from its parts. `line` is its line number, and `text` is the frame as it was printed.

    Whether it is the application's own code is decided by the same rules that classify errors.
    """
    in_app = is_of_application(Frame(path or "", function or ""), language)
    line_number = None if line is None else int(line)
    return StackFrame(path or None, function or None, line_number, in_app, text)


def parse_frame(line: str, patterns: Iterable[re.Pattern[str]], language: str) -> StackFrame | None:
    """Parse a line with the first pattern that matches. Its groups may be `path`, `function` and `line`."""
    for pattern in patterns:
        if match := pattern.match(line[:LINE_CHARACTERS].rstrip()):
            groups = match.groupdict()
            return build_frame(groups.get("path"), groups.get("function"), groups.get("line"), line, language)
    return None


def text_only_frame(text: str) -> StackFrame:
    """A frame for lines such as `... 12 more`, which stand among the frames but name no call."""
    return StackFrame(None, None, None, in_app=False, text=text)
