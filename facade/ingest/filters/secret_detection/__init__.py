"""The built-in masks, which apply to every topic unless `[storage] mask_secrets` is false.

A user who lists a name in `mask_keys` wants its value gone, so those masks err on the side of hiding. The built-in
masks were not chosen for any particular log, and masking destroys data, so they leave a doubtful value alone.

| module               | finds or decides                                                         |
| -------------------- | ------------------------------------------------------------------------ |
| `secret_names`       | which kind of secret a name such as `DB_PASSWORD` or `csrfToken` implies |
| `secret_values`      | whether a value can be a secret of that kind; `token=512` is not         |
| `name_value_secrets` | the secrets that follow their name in a text                             |
| `patterns`           | the secrets that have no name, such as those in URLs and command lines   |
| `payment_cards`      | the numbers of payment cards                                             |
| `run_all_searches`   | all of these in one text, except under names that the user has exempted  |
| `record_masker`      | the records of an upload that need a closer look                         |

Every search has a *clue*: a simple RE2 expression that matches every text in which the search could succeed. One
pass with all clues rules out nearly every record. A clue runs on the text as it arrives, so it must tolerate escapes.
"""
