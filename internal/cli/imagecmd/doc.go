// Package imagecmd holds the commands that list, measure, delete, and restore images, and record
// which ones run.
package imagecmd
