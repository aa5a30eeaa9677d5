package main

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

var errNotFound = errors.New("not found")

type Customer struct{ Name string }

type Store struct {
	customers map[string]*Customer
	views     map[string]int
	cart      []string
}

func (s *Store) Item(position int, customer string) string {
	item := s.cart[position]
	s.views[customer]++
	return item
}

func (s *Store) Greeting(name string) string {
	return "Hello, " + s.customers[name].Name
}

func (s *Store) Stock(product string) (int, error) {
	return 0, fmt.Errorf("look up product %q: %w", product, errNotFound)
}

func (s *Store) Order(customer, quantity string) error {
	if _, err := strconv.Atoi(quantity); err != nil {
		return fmt.Errorf("read quantity: %w", err)
	}
	response, err := http.Post("http://127.0.0.1:8443/charges", "text/plain", nil)
	if err != nil {
		return fmt.Errorf("charge %s: %w", customer, err)
	}
	return response.Body.Close()
}

func (s *Store) Export(row map[string]any) int {
	return row["customer"].(int)
}
