// Package pages connects the web pages (package web) to a running registry.
package pages
