<?php

require 'Monolog/autoload.php';
require __DIR__ . '/Orders.php';
require __DIR__ . '/courselib.php';

$log = new Monolog\Logger('shop');
$log->pushHandler(new Monolog\Handler\StreamHandler('php://stderr'));
$log->pushProcessor(new Monolog\Processor\PsrLogMessageProcessor());

function api(Monolog\Logger $log, callable $action): void
{
    try {
        echo json_encode($action());
    } catch (Exception $e) {
        $log->error('API request failed', ['exception' => $e]);
        http_response_code(500);
    }
}

$orders = new App\Orders();

match (parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH)) {
    '/label' => $orders->label($_GET['customer'], $_GET['missing']),
    '/cart' => $orders->add($_GET['quantity']),
    '/plans' => App\Plan::from($_GET['name']),
    '/pay' => $orders->charge($_GET['customer']),
    '/course' => get_course($_GET['name']),
    '/api/reminders' => api($log, fn () => new DateTimeImmutable($_GET['day'])),
    '/api/products' => api($log, fn () => json_decode($_GET['filter'], flags: JSON_THROW_ON_ERROR)),
    '/groups/sync' => $log->error('Cannot sync the group {group} with the directory', ['group' => $_GET['group']]),
    '/export' => $orders->export($_GET['rows']),
};
