"""A food delivery marketplace that pays through Jangbu, and keeps its orders in PostgreSQL."""
