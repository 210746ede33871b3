<?php
// Makes calls with the PHP client that was generated into the current directory. client.py describes the protocol.

use OpenAPI\Client\ApiException;
use OpenAPI\Client\ObjectSerializer;

// Frameworks turn warnings into exceptions too.
set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_WARNING | E_NOTICE);

// An application would leave the loading of classes to Composer.
require 'GuzzleHttp/autoload.php';
spl_autoload_register(function ($class) {
    $file = str_replace(['OpenAPI\\Client', '\\'], ['jangbu/lib', '/'], $class) . '.php';
    if (is_file($file)) {
        require $file;
    }
});

// The README's code defines $http and $api.
require './setup';
$history = [];
$http->getConfig('handler')->push(GuzzleHttp\Middleware::history($history));

function build_model(object $command): object
{
    return ObjectSerializer::deserialize($command->body, "\\OpenAPI\\Client\\Model\\$command->model");
}

function call(object $api, object $command): mixed
{
    $arguments = (array) $command->arguments;
    if (isset($command->body)) {
        $arguments[$command->body_argument] = build_model($command);
    }
    try {
        return $api->{$command->operation}(...$arguments);
    } catch (ApiException $error) {
        return $error->getResponseObject() ?? throw $error;
    }
}

while ($line = fgets(STDIN)) {
    $command = json_decode($line);
    try {
        $result = isset($command->operation) ? call($api, $command) : build_model($command);
        $reply = ['result' => ObjectSerializer::sanitizeForSerialization($result)];
    } catch (Throwable $error) {
        $reply = ['exception' => get_class($error) . ': ' . $error->getMessage()];
    }
    if ($response = array_pop($history)['response'] ?? null) {
        $reply += ['status' => $response->getStatusCode(), 'received' => (string) $response->getBody()];
    }
    echo json_encode($reply, JSON_THROW_ON_ERROR), "\n";
}
