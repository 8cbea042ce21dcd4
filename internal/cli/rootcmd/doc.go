// Package rootcmd assembles the commands of all subjects into the program, and translates the
// command lines of Distribution.
package rootcmd
