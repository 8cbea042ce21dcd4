// Package scanwait lets a pull wait for the first scan of its image, because most clients do not
// retry after a 503.
//
// A pull is held only while a scanner is active, which means that it has recently asked for work.
// The images of held pulls are urgent, and scanners take them first. The client and the scanner may
// use different machines, so both facts are stored, each in one small record of tool state. Either
// record may be lost or outdated, which only changes how long pulls wait.
//
// This package decides nothing. A held pull is only told when to apply the pull rules again.
package scanwait
