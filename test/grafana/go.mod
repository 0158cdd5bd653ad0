module grafanatest

go 1.27.0

toolchain go1.27.5

require (
	github.com/VictoriaMetrics/metricsql v0.88.0
	github.com/grafana/grafana-foundation-sdk/go v0.0.22
)

require (
	github.com/VictoriaMetrics/metrics v1.45.1 // indirect
	github.com/valyala/fastrand v1.1.0 // indirect
	github.com/valyala/histogram v1.2.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)
