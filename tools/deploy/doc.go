// Package deploy contains tests that validate the files below deploy/ with the schemas of the
// programs that read them, such as the types of Kubernetes and the loader of Compose. Package e2e
// tests the commands in these files.
package deploy
