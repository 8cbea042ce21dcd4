// Package clitest runs commands in tests, either in the process of the test or as child processes,
// and provides the registries that tests of several subjects use. A package that uses it must call
// Main from its TestMain.
package clitest
