// Package timescale says how long an hour is for everything that waits for hours before
// it is removed, such as deleted manifests and trash.
//
// It is an hour, except in the program that the end-to-end tests build with the tag
// shorthours. That has hours of a second, so that a test sees garbage collected. Its
// requests must not take as long as some of these hours.
package timescale
