module applications

go 1.19

require (
	confman.invalid/confman v0.0.0
	github.com/lib/pq v1.10.9
)

replace confman.invalid/confman => ../../../sdk/go
