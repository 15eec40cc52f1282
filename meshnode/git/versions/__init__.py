"""A process beside the node that prepares a large combination of packs: it finds the versions of each file, and their deltas."""
