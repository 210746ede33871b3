"""Connects to PostgreSQL."""

import os

import psycopg
from psycopg.rows import DictRow, dict_row

Database = psycopg.Connection[DictRow]


def connect() -> Database:
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=5, row_factory=dict_row)
