//go:build s3

package main

// The end-to-end tests and the command "drivers" need this driver, whose SDK takes a minute to
// build.
import _ "github.com/distribution/distribution/v3/registry/storage/driver/s3-aws"
