// Package mirrorcmd holds the commands of the pull-through cache and of followers.
package mirrorcmd
