"""Merges similar kinds of messages into the rows that a list of kinds or patterns shows.

A kind is identified by its *key* (see `classify_record`). A row is a *template*, such as `GET /products/<*> 500`, with
the keys that it covers. A *flood* is a row for very many paths with one status, as a scanner or an outage causes, and
has the path `/<*>`. A plain form is a key too, so this module also serves for patterns.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from common.error_tracking import merging_url_paths
from common.query.conditions.condition_tree import compiled
from common.query.error_tracking import classify_record, kind_details, own_words
from common.query.error_tracking.exception_dimensions import AROUND_QUOTE, BEFORE_SIGNATURE
from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.wildcard_matching import ANY, ANY_PATH, expression_of
from common.query.reducers import message_templates
from common.query.reducers.message_templates import FEWEST_VALUES, FIXED_SHARE, Paced, Seen
from common.query.values import masking_for_patterns

# The query of a flood excludes the other rows with its status, and a query has limits. Further rows join the flood.
ROWS_BESIDE_FLOOD = 40
CHARACTERS_BESIDE_FLOOD = 2_500
# No program has so many places that log one exception in the same way, so a word with so many values is data.
PLENTY_OF_VALUES = 30

Row = tuple[str, list[str]]  # a template, and its keys


def merged(counts: Mapping[str, int], paced: Paced = iter) -> Iterator[Row]:
    """Merge similar kinds of messages into rows, and yield (template, keys) for each row.

    `counts` has the number of messages of each kind, by its key. Similar text patterns are merged, and so are similar
    requests with the same status, as in `GET /products/<*> 500`. An exception is its own row, unless its message's
    pattern or the program's own words count. `paced` wraps long loops, so that other work can run in between.
    """
    forms_by_signature = defaultdict[str, list[str]](list)
    request_counts_by_status = defaultdict[str, dict[Request, int]](dict)
    for key in paced(counts):
        if request := classify_record.request_of(key):
            request_counts_by_status[request.status][request] = counts[key]
        elif _is_exact(key):
            yield key, [key]
        else:
            form, signature = own_words.form_and_signature(key)
            forms_by_signature[signature].append(form)

    for signature, forms in paced(forms_by_signature.items()):
        yield from _with_signature(merged_forms(forms, paced), signature)
    for request_counts in paced(request_counts_by_status.values()):
        for template, requests in paced(_merged_requests(request_counts).items()):
            yield _key_of_request(template), [_key_of_request(request) for request in requests]


def merged_forms(
    forms: Iterable[str], paced: Paced = iter, *, fewest: int = FEWEST_VALUES, fixed_share: float = FIXED_SHARE
) -> Iterator[Row]:
    """Like `message_templates.merged`, for the forms of one signature, which may end with a program's own words.

    The exceptions' messages are merged first, and then the words of each template. In one step, a long message would
    count as fixed words, and so let "cannot charge the card" merge with "cannot load the widget".
    """
    forms_by_message = defaultdict[str, list[str]](list)
    for form in paced(forms):
        forms_by_message[form.partition(own_words.AFTER_MESSAGE)[0]].append(form)

    for template, messages in message_templates.merged(forms_by_message, paced, fewest=fewest, fixed_share=fixed_share):
        without_words = []
        forms_by_host: dict[str, dict[str, list[str]]] = {}  # and then by their words
        for form in itertools.chain.from_iterable(map(forms_by_message.__getitem__, messages)):
            if own_words.AFTER_MESSAGE in form:
                words, host = kind_details.split(form.partition(own_words.AFTER_MESSAGE)[2])
                forms_by_host.setdefault(host, {}).setdefault(words, []).append(form)
            else:
                without_words.append(form)
        if without_words:
            yield template if len(without_words) > 1 else without_words[0], without_words

        for host, forms_by_words in forms_by_host.items():
            for words_template, all_words in message_templates.merged(
                forms_by_words, paced, fewest=fewest, fixed_share=fixed_share, plenty=PLENTY_OF_VALUES
            ):
                members = [form for words in paced(all_words) for form in forms_by_words[words]]
                message, *others = {form.partition(own_words.AFTER_MESSAGE)[0] for form in members}
                yield (template if others else message) + own_words.AFTER_MESSAGE + words_template + host, members


def new_among(recent: Mapping[str, Seen], earlier: Mapping[str, Seen], paced: Paced = iter) -> Iterator[Row]:
    """Yield (template, keys) for the `recent` kinds of messages that are new, because nothing like them came `earlier`.

    A key identifies a kind, and a template such as `GET /products/<*> 500` merges similar keys. A request is not new if
    it would share a template with an earlier one. Neither is a *flood*, the row `/<*>` for very many paths with one
    status, if scanners had already caused one with that status.
    """

    def forms_by_signature(seen: Mapping[str, Seen]) -> dict[str, dict[str, Seen]]:
        forms = defaultdict[str, dict[str, Seen]](dict)
        for key in paced(seen):
            if not _is_exact(key):
                form, signature = own_words.form_and_signature(key)
                forms[signature][form] = seen[key]
        return forms

    # Text patterns have their own test of similarity.
    earlier_forms = forms_by_signature(earlier)
    for signature, forms in paced(forms_by_signature(recent).items()):
        rows = message_templates.new_among(forms, earlier_forms[signature], paced, merged_forms)
        yield from _with_signature(rows, signature)

    # Of the other unseen keys, drop the requests that share a template with an earlier request.
    unseen = {key: recent[key].messages for key in paced(recent) if key not in earlier and _is_exact(key)}
    old_requests = set(_requests_among(paced(earlier)))
    for key in _keys_merging_with(old_requests, _requests_among(unseen)):
        unseen.pop(key, None)

    # Merge the rest into rows. A flood is not news if scanners had already tried that many paths with its status.
    old_paths_by_status = Counter(
        request.status for request in old_requests if request.status in merging_url_paths.SCANNER_STATUSES
    )
    for template, keys in merged(unseen, paced):
        flood_status = _flood_status(template)  # "" unless the row is a flood
        is_repeated_flood = flood_status and old_paths_by_status[flood_status] >= merging_url_paths.FLOOD_PATHS
        if not is_repeated_flood:
            yield template, keys


def _is_exact(key: str) -> bool:
    """True for a key without a form, such as that of a request or of an exception with a frame."""
    return key.startswith(BEFORE_SIGNATURE) and AROUND_QUOTE not in key


def _with_signature(rows: Iterable[Row], signature: str) -> Iterator[Row]:
    """Turn rows of forms into rows of keys."""
    for template, forms in rows:
        keys = [own_words.key_from(form, signature) for form in forms] if signature else forms
        yield own_words.key_from(template, signature), keys


def _key_of_request(request: Request) -> str:
    """Encode a request such as `GET /cart 500` as a grouping key. `classify_record.request_of` decodes it."""
    return classify_record.exact(request.kind)


def _requests_among(keys: Iterable[str]) -> Iterator[Request]:
    """Decode the grouping keys that stand for HTTP requests, such as `GET /cart 500`, and skip all other keys."""
    return filter(None, map(classify_record.request_of, keys))


def _keys_merging_with(old_requests: set[Request], new_requests: Iterable[Request]) -> Iterator[str]:
    """Yield the keys of the requests that resemble an old one, including those of the old requests themselves.

    Requests resemble each other if they merge into one template. For example, a new `GET /products/blue-hat 500` and an
    old `GET /products/red-shoe 500` both become `GET /products/<*> 500`.
    """
    members_by_template = merging_url_paths.by_values([*old_requests, *new_requests])
    for members in members_by_template.values():
        if not old_requests.isdisjoint(members):
            for member in members:
                yield _key_of_request(member)


def family_of(key: str) -> str:
    """A key can fit only the templates of its own family."""
    request = classify_record.request_of(key)
    return request.status if request else message_templates.punctuation(key)


def is_template(key: str) -> bool:
    return ANY in key if _is_exact(key) else masking_for_patterns.ANY_WORD in own_words.form_and_signature(key)[0]


def fits(key: str, template: str) -> bool:
    """Check whether a key is covered by a template. A template without wildcards covers only itself."""
    if not is_template(template):
        return key == template
    if not _is_exact(template):
        form, signature = own_words.form_and_signature(key)
        template_form, template_signature = own_words.form_and_signature(template)
        return signature == template_signature and masking_for_patterns.fits(form, template_form)
    return bool(compiled(expression_of(classify_record.spelled(template))).search(classify_record.spelled(key)))


def first_of(template: str, oldest_first: Iterable[str]) -> str | None:
    """Return the key with which a template began, or None if it has not begun. That is usually the oldest that fits.

    A flood begins only with its FLOOD_PATHS-th path. Otherwise a single old 502 would make a new outage look old.
    """
    fitting = (key for key in oldest_first if fits(key, template))
    skipped_keys = merging_url_paths.FLOOD_PATHS - 1 if _flood_status(template) else 0
    return next(itertools.islice(fitting, skipped_keys, None), None)


def excluded_from(template: str, rows: Mapping[str, Collection[str]], all_keys: Iterable[str]) -> list[str]:
    """Return the keys and templates that the query for one row of a list of kinds must exclude.

    A row's template, such as the *flood* `GET /<*> 404` for a scanner's many paths, may also match requests that have
    rows of their own. `rows` has the keys of each template, where a key identifies one kind of request. Only templates
    of requests with a wildcard (ANY) need exclusions.
    """
    request = classify_record.request_of(template)
    if not request or ANY not in template:
        return []

    # Find the keys that match the template, but belong to other rows.
    members = set(rows[template])
    others = {key for key in all_keys if key.endswith(request.status) and key not in members and fits(key, template)}
    if request.path != ANY_PATH:
        return sorted(others)

    # A flood may match very many keys. To keep the query short, name their rows instead where they have one.
    covering_rows = [row for row, row_keys in rows.items() if not others.isdisjoint(row_keys)]
    keys_without_row = others.difference(*(rows[row] for row in covering_rows))
    return sorted([*covering_rows, *keys_without_row])


def _flood_status(template: str) -> str:
    """The status of a flood; "" for any other template."""
    request = classify_record.request_of(template)
    return request.status if request and request.path == ANY_PATH else ""


def _merged_requests(counts: Mapping[Request, int]) -> dict[Request, list[Request]]:
    """Group requests that have the same status into rows, and return the requests of each row's template.

    Similar paths are merged first, as in `/products/<*>`. If many rows remain, as after a scanner or an outage, most of
    them become one *flood* row, `/<*>`. Only those that stand out keep their own row.
    """
    rows = merging_url_paths.by_values(counts)
    totals = {template: sum(counts[member] for member in members) for template, members in rows.items()}
    flood_rows = merging_url_paths.flood_among(totals)
    if not flood_rows:
        return rows

    # The flood's query must exclude every row that stays separate, and has room for only so many. The rest join it.
    separate_rows = rows.keys() - flood_rows
    flood_rows.update(_rows_beyond_query_limits(separate_rows, totals))

    # Excluding `/products/<*>` from the flood's query also excludes `/products/search`, so that keeps its own row.
    for template in rows.keys() - flood_rows:
        if ANY in template.path:
            flood_rows -= _rows_matching(template, flood_rows)

    # Replace the flood's rows by a single one.
    if flood_rows:
        flood_requests = []
        for template in flood_rows:
            flood_requests += rows.pop(template)
        flood_template = merging_url_paths.flood_template(flood_rows)
        rows.setdefault(flood_template, []).extend(flood_requests)
    return rows


def _rows_beyond_query_limits(rows: set[Request], message_counts: Mapping[Request, int]) -> list[Request]:
    """Return the least frequent `rows`, which cannot be listed separately beside a catch-all row.

    A catch-all row (a flood), such as `GET /<*> 404`, has a query that must exclude every other row with its status.
    That query has room for ROWS_BESIDE_FLOOD rows, with CHARACTERS_BESIDE_FLOOD characters in all.
    """
    most_frequent_first = sorted(rows, key=lambda row: (-message_counts[row], row))
    characters = 0
    for index, row in enumerate(most_frequent_first):
        characters += len(row.kind)
        if index >= ROWS_BESIDE_FLOOD or characters > CHARACTERS_BESIDE_FLOOD:
            return most_frequent_first[index:]
    return []


def _rows_matching(template: Request, rows: Iterable[Request]) -> set[Request]:
    """Return those of `rows` that match a template with a wildcard, such as `GET /products/<*> 500`."""
    expression = compiled(expression_of(template.kind))
    # Comparing the text before the first wildcard rules out most rows without the slower regular expression.
    fixed_prefix, _, _ = template.path.partition(ANY)
    return {row for row in rows if row.path.startswith(fixed_prefix) and expression.search(row.kind)}
