// A shop with planted bugs.
package main

import (
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/getsentry/sentry-go"
	sentryhttp "github.com/getsentry/sentry-go/http"
)

var (
	logger = slog.New(slog.NewJSONHandler(os.Stdout, nil))
	store  = &Store{cart: []string{"tea", "mug"}}
)

func fail(w http.ResponseWriter, r *http.Request, err error) {
	logger.Error("request failed", "path", r.URL.Path, "err", err)
	sentry.GetHubFromContext(r.Context()).CaptureException(err)
	http.Error(w, "Something went wrong.", http.StatusInternalServerError)
}

func cart(w http.ResponseWriter, r *http.Request) {
	position, _ := strconv.Atoi(r.FormValue("position"))
	fmt.Fprintln(w, store.Item(position, r.FormValue("customer")))
}

func greeting(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintln(w, store.Greeting(r.FormValue("customer")))
}

func order(w http.ResponseWriter, r *http.Request) {
	if err := store.Order(r.FormValue("customer"), r.FormValue("quantity")); err != nil {
		fail(w, r, fmt.Errorf("place order: %w", err))
	}
}

func stock(w http.ResponseWriter, r *http.Request) {
	if _, err := store.Stock(r.FormValue("product")); err != nil {
		fail(w, r, err)
	}
}

func report(w http.ResponseWriter, r *http.Request) {
	if _, err := time.Parse(time.DateOnly, r.FormValue("day")); err != nil {
		fail(w, r, err)
	}
}

func syncGroup(w http.ResponseWriter, r *http.Request) {
	logger.Error("cannot sync the group", "group", r.FormValue("group"))
}

func invoice(w http.ResponseWriter, r *http.Request) {
	log.Printf("ERROR: customer %s has no billing address", r.FormValue("customer"))
}

func reportPanic() {
	if reason := recover(); reason != nil {
		sentry.CurrentHub().Recover(reason)
		sentry.Flush(5 * time.Second)
		panic(reason)
	}
}

func export(w http.ResponseWriter, r *http.Request) {
	row := map[string]any{"customer": r.FormValue("customer")}
	go func() {
		defer reportPanic()
		store.Export(row)
	}()
}

func main() {
	if err := sentry.Init(sentry.ClientOptions{AttachStacktrace: true}); err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("GET /cart", cart)
	http.HandleFunc("GET /greeting", greeting)
	http.HandleFunc("POST /orders", order)
	http.HandleFunc("GET /stock", stock)
	http.HandleFunc("GET /report", report)
	http.HandleFunc("POST /groups/sync", syncGroup)
	http.HandleFunc("POST /invoices", invoice)
	http.HandleFunc("POST /exports", export)
	handler := sentryhttp.New(sentryhttp.Options{Repanic: true, WaitForDelivery: true}).Handle(http.DefaultServeMux)
	log.Fatal(http.ListenAndServe("127.0.0.1:8000", handler))
}
