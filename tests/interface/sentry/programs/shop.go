// Reports the troubles that test_sdks.py expects, and crashes. The SDK reads SENTRY_DSN and SENTRY_RELEASE.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/getsentry/sentry-go"
)

type PriceError struct{ order int }

func (e PriceError) Error() string { return fmt.Sprintf("order %d has no price", e.order) }

type BankError struct{}

func (BankError) Error() string { return "the bank is away" }

type PaymentError struct{ cause error }

func (PaymentError) Error() string   { return "the payment failed" }
func (e PaymentError) Unwrap() error { return e.cause }

func total(order int) {
	sentry.CaptureException(PriceError{order})
}

func discount(order int) {
	sentry.CaptureException(PriceError{order})
}

func charge() {
	sentry.CaptureException(PaymentError{BankError{}})
}

func checkout() {
	var cart map[string]int
	cart["tea"] = 1
}

// reportPanic sends a panic, and then lets it end the program.
func reportPanic() {
	if reason := recover(); reason != nil {
		sentry.CurrentHub().Recover(reason)
		sentry.Flush(time.Minute)
		panic(reason)
	}
}

func main() {
	options := sentry.ClientOptions{EnableTracing: true, TracesSampleRate: 1, DisableClientReports: true}
	if err := sentry.Init(options); err != nil {
		panic(err)
	}
	defer reportPanic()
	sentry.ConfigureScope(func(scope *sentry.Scope) {
		scope.SetUser(sentry.User{ID: "42"})
		scope.SetTag("plan", "gold")
	})

	// This is declined first, so that the SDK knows our rate limits when the errors happen.
	sentry.StartTransaction(context.Background(), "browse").Finish()
	sentry.Flush(time.Minute)

	sentry.AddBreadcrumb(&sentry.Breadcrumb{Message: "opened the cart"})
	buying := sentry.StartTransaction(sentry.SetHubOnContext(context.Background(), sentry.CurrentHub()), "buy")
	hub := sentry.GetHubFromContext(buying.Context())
	slog.New(slog.NewTextHandler(os.Stdout, nil)).With("trace_id", hub.GetTraceparent()[:32]).Info("buying")
	total(17)
	total(18)
	discount(17)
	charge()
	buying.Finish()
	sentry.WithScope(func(scope *sentry.Scope) {
		scope.SetLevel(sentry.LevelWarning)
		sentry.CaptureMessage("the stock is low")
	})
	sentry.NewLogger(context.Background()).Warn().Emit("the shelf is empty")
	sentry.WithMonitor("nightly", nil, func() error { return nil })
	checkout()
}
