module example.com/shop

go 1.26.0

require github.com/getsentry/sentry-go v0.50.1
