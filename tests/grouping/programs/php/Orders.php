<?php

namespace App;

enum Plan: string
{
    case Basic = 'basic';
    case Premium = 'premium';
}

class PaymentException extends \RuntimeException
{
}

class Part
{
    public function street(): string
    {
        return 'Main Street 1';
    }

    public function code(): string
    {
        return 'DHL';
    }
}

class Orders
{
    public function label(string $customer, string $missing): string
    {
        $order = [$missing => null] + ['address' => new Part(), 'carrier' => new Part()];
        $street = $order['address']->street();
        return "$customer, $street, by " . $order['carrier']->code();
    }

    public function add(int $quantity): string
    {
        return "$quantity added";
    }

    public function charge(string $customer): void
    {
        try {
            (new \PDO('sqlite::memory:'))->prepare('INSERT INTO payments VALUES (?)')->execute([$customer]);
        } catch (\PDOException $e) {
            throw new PaymentException("Could not charge $customer", 0, $e);
        }
    }

    public function export(int $rows): string
    {
        ini_set('memory_limit', '16M');
        return str_repeat(str_pad('row', 100), $rows);
    }
}
