// Package accesscmd holds the commands that manage users, teams, and tokens, and explain
// permissions.
package accesscmd
