// Package storagecmd holds the commands that collect garbage, and check and repair the storage.
package storagecmd
