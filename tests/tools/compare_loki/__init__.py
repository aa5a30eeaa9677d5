"""Pushes the same streams to Loki and to Threefold, asks both the same queries, and compares the answers.

Start Loki with the `loki.yaml` of this folder, and run:

    python -m tests.tools.compare_loki --loki http://127.0.0.1:3100 --queries 1000 --seed 1

An answer must be equal or refused. Numbers may differ by 1e-9, and ties in `topk` or at a limit may be broken
differently. Loki gets our `detected_level` as metadata, so that its own detection hides no other difference.

CI has no Loki server. There, tests/interface/loki/test_engine.py compares with Loki's engine in `logcli`.
`LOGQL_SEEDS=600 pytest tests/cluster/loki` tries ten times CI's queries against the independent evaluator.
"""
