"""The CSV writer, against the standard library's."""

import csv
import io

from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftlock.cli.audit.output.escaping import FIELDS_KEPT_MAX, CsvFields, csv_cell, json_text
from raftlock.cli.audit.output.formats import Csv
from tests.properties import examples

COLUMNS = (*Csv.USUAL, *Csv.RARE)
TEXTS = st.text(" =+-@'\",;\\\r\n\t\x00\x7f\u202e\uff1daé", max_size=4)
NUMBERS = st.integers(0, 1 << 53)
ROWS = st.fixed_dictionaries(
    dict.fromkeys(("index", "position"), NUMBERS) | dict.fromkeys(("time", "operation", "status"), TEXTS),
    optional=dict.fromkeys(("resource", "owner", "principal", "address", "reason", "held_by", "cycle"), TEXTS)
    | dict.fromkeys(("token", "session", "slot", "n", "ttl_ms", "wait_ms", "place", "limit"), NUMBERS)
    | {"repeated": st.just(True), "metadata": st.dictionaries(TEXTS, TEXTS, max_size=2)},
)  # fmt: skip


@settings(max_examples=examples(50))
@given(rows=st.lists(ROWS, max_size=3))
@example(rows=[{name: number for number, name in enumerate(COLUMNS[:-1])}])
def test_it_writes_what_the_csv_module_would(rows):
    """Every text is escaped and quoted, and every field stands in its column or in `detail`."""
    written, expected = io.BytesIO(), io.StringIO(newline="")
    output, reference = Csv(written), csv.DictWriter(expected, COLUMNS)
    reference.writeheader()

    for row in rows:
        output.write(row)
        cells = {name: csv_cell(value) for name, value in row.items() if name in COLUMNS}
        if rest := {name: value for name, value in row.items() if name not in COLUMNS}:
            cells["detail"] = json_text(rest, sort_keys=True)
        reference.writerow(cells)

    assert written.getvalue().decode() == expected.getvalue()


def test_unique_names_do_not_pile_up():
    fields = CsvFields()

    found = [fields[f"={number}"] for number in range(2 * FIELDS_KEPT_MAX + 1)]

    assert found == [f"'={number}" for number in range(len(found))]
    assert len(fields) <= FIELDS_KEPT_MAX
