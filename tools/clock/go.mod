module github.com/elliptics-registry/elliptics-registry/tools/clock

go 1.27.0
