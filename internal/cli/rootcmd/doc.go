// Package rootcmd assembles the commands of all subjects into the program, and translates the
// command lines of earlier versions and of Distribution.
package rootcmd
