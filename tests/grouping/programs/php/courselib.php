<?php

class record_missing_exception extends Exception
{
}

function get_course($name)
{
    throw new record_missing_exception("Can't find the course $name in the database");
}
