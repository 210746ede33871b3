"""Creates a FastAPI application with the error responses that both APIs share."""

from fastapi import FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse


def create_app(title: str, transient_errors: tuple[type[Exception], ...]) -> FastAPI:
    app = FastAPI(title=title, exception_handlers={RequestValidationError: reject})
    for error in transient_errors:
        app.add_exception_handler(error, ask_to_resend)
    return app


async def reject(_request: Request, invalid: RequestValidationError) -> Response:
    """Reports the invalid fields. FastAPI's own handler repeats the input, and fails on input such as NaN."""
    return JSONResponse({"detail": [{"loc": error["loc"], "msg": error["msg"]} for error in invalid.errors()]}, 422)


async def ask_to_resend(_request: Request, _error: Exception) -> Response:
    return JSONResponse({"detail": "The outcome is unknown. Send the same request again."}, 503, {"Retry-After": "1"})
