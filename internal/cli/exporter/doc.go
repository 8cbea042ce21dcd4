// Package exporter runs an export for the commands "export" and "cluster rejoin".
package exporter
