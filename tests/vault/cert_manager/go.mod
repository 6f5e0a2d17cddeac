module github.com/cert-manager/cert-manager/confman.test

go 1.26

require github.com/cert-manager/cert-manager v1.21.3
