// Logs a line inside a span, and counts an order. docs/use/opentelemetry.md shows the function sendLogs.
package main

import (
	"context"
	"io"
	"log/slog"
	"os"

	"go.opentelemetry.io/contrib/bridges/otelslog"
	"go.opentelemetry.io/contrib/exporters/autoexport"
	sdklog "go.opentelemetry.io/otel/sdk/log"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

func sendLogs(ctx context.Context) (*sdklog.LoggerProvider, error) {
	exporter, err := autoexport.NewLogExporter(ctx)
	if err != nil {
		return nil, err
	}
	provider := sdklog.NewLoggerProvider(sdklog.WithProcessor(sdklog.NewBatchProcessor(exporter)))
	slog.SetDefault(otelslog.NewLogger("shop", otelslog.WithLoggerProvider(provider)))
	return provider, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	logs := must(sendLogs(ctx))
	defer logs.Shutdown(ctx) // It runs last, so whatever the SDK logs about the other signals is sent too.
	traces := sdktrace.NewTracerProvider(sdktrace.WithBatcher(must(autoexport.NewSpanExporter(ctx))))
	defer traces.Shutdown(ctx)
	metrics := sdkmetric.NewMeterProvider(sdkmetric.WithReader(must(autoexport.NewMetricReader(ctx))))
	defer metrics.Shutdown(ctx)

	inSpan, span := traces.Tracer("shop").Start(ctx, "checkout")
	slog.WarnContext(inSpan, "order 4711 is late")
	span.End()
	must(metrics.Meter("shop").Int64Counter("orders")).Add(ctx, 1)
	io.ReadAll(os.Stdin) // The test closes the input when it has seen enough.
}
