// Package backupcmd holds the commands that copy images in and out, and those that work on the
// backup bucket, including "purge".
package backupcmd
