module jangbu

go 1.24
