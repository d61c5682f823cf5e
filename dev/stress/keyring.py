"""Applies key changes to a keyring, which is a list of keys with the primary one first."""


def changed(ring, change):
    """Returns the keyring after a change `(command, key)`, or the same one without a change."""
    command, key = change or ("none", None)
    others = [other for other in ring if other != key]
    if command == "use-key":
        return [key] + others
    if command == "install-key":
        return others + [key] if ring[0] != key else ring
    return others if command == "remove-key" and ring[0] != key else ring


def same_ring(one, other):
    return one[0] == other[0] and sorted(one) == sorted(other)
