"""The keys that differ between two versions of a mapping, whatever their order."""

import random

import pytest

from dnslb.model.changed_keys import changed_keys, replaced_keys


def random_mapping(rng, values):
    keys = rng.sample("abcde", rng.randrange(6))
    return {key: rng.choice(values) for key in (sorted(keys) if rng.random() < 0.5 else keys)}


@pytest.mark.slow
def test_results_equal_those_of_a_lookup_for_every_key():
    rng = random.Random(1)
    values = [[1], [1], [2]]  # The first two are equal, but not the same object.
    for _ in range(2000):
        old, new = random_mapping(rng, values), random_mapping(rng, values)
        assert replaced_keys(old, new) == [key for key in new if old.get(key) is not new[key]]
        assert changed_keys(old, new) == [
            *(key for key in new if old.get(key) != new[key]),
            *(key for key in old if key not in new),
        ]
