"""A mock of a large cluster of HashiCorp's agents around one real agent."""
