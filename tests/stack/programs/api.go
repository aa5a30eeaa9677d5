// An HTTP service that logs its requests as JSON. Its argument is an address, or the way in which its start fails.
package main

import (
	"encoding/json"
	"log"
	"math/rand"
	"net/http"
	"os"
	"strconv"
	"time"
)

func respond(response http.ResponseWriter, request *http.Request) {
	start, status := time.Now(), http.StatusOK
	switch request.URL.Path {
	case "/api/report":
		time.Sleep(600 * time.Millisecond)
	case "/api/orders":
		status = http.StatusServiceUnavailable
	case "/api/refund":
		panic("refund without an order")
	default:
		pages, _ := strconv.Atoi(request.URL.Query().Get("pages"))
		time.Sleep(time.Duration((1+pages)*(5+rand.Intn(20))) * time.Millisecond)
	}
	response.WriteHeader(status)
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"time": time.Now(), "level": "info", "msg": "served", "path": request.URL.Path, "status": status,
		"customer": request.URL.Query().Get("customer"), "took_ms": time.Since(start).Milliseconds(),
		"request_id": request.Header.Get("X-Request-ID"),
	})
}

func main() {
	log.Print("INFO starting")
	log.Print("DEBUG reading the settings")
	switch os.Args[1] {
	case "panic":
		panic("no region is configured")
	case "nil":
		var server *http.Server
		go func() { log.Print(server.Addr) }()
		select {}
	}
	log.Fatal(http.ListenAndServe(os.Args[1], http.HandlerFunc(respond)))
}
