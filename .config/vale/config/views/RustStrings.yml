engine: tree-sitter
scopes:
  - expr: (string_literal) @message
  # clap turns the doc comments of these types' fields and variants into --help.
  - expr: |
      ((attribute_item) @derive
       . (attribute_item)*
       . (_ body: (_ (line_comment) @help))
       (#match? @derive "Parser|Args|Subcommand|ValueEnum"))
