engine: tree-sitter
scopes:
  - expr: (string) @string
