module jangbu

// The oldest Go that applications may use. The tests use the version in environment.yml.
go 1.24
