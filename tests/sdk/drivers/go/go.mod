module driver

go 1.19

require confman.invalid/confman v0.0.0

replace confman.invalid/confman => ../../../../sdk/go
