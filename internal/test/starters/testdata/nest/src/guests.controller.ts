import { Body, Controller, Get, Post } from "@nestjs/common";
import { sign } from "./guestbook.js";

const page = '<h1>First edition</h1><form method="post"><input name="name"></form>';

@Controller("guests")
export class GuestsController {
  @Get()
  show(): string {
    return page;
  }

  @Post()
  async submit(@Body("name") name: string): Promise<string> {
    const guests = await sign(name);
    return `${page}<output>${guests.replaceAll("<", "&lt;")}</output>`;
  }
}
